# The README's terminal session. `cargo xtask docs --record` runs it against a temporary server.
Set Shell bash
Set FontSize 15
Set Width 1000
Set Height 560
Set Padding 16
Set Framerate 10
Set TypingSpeed 25ms

Type "walpost config new --layout debezium --url $DATABASE_URL --sink stdout > walpost.toml"
Enter
Wait
Type "walpost init --with-outbox"
Enter
Wait
Type "walpost run | jq '{topic, key, value: (.value | fromjson)}' &"
Enter
Wait+Screen /ready/
Sleep 1s
Enter
Type `psql -q $DATABASE_URL -c "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)`
Enter
Type `  VALUES ('order', '42', 'OrderPlaced', jsonb_build_object('total', 1999))"`
Enter
Wait+Screen /outbox.event.order/
Sleep 6s
Hide
Enter
Type "kill %1"
Enter
