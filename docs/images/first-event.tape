# The README's terminal session. `cargo xtask docs --record` runs it against a temporary server.
Set Shell bash
Set FontSize 15
Set Width 1000
Set Height 520
Set Padding 16
Set Framerate 10
Set TypingSpeed 25ms

Type "walpost config new --layout debezium --url $DATABASE_URL --sink stdout > walpost.toml"
Enter
Wait
Type "walpost init --with-outbox"
Enter
Wait
Type "walpost run 2> walpost.log &"
Enter
Sleep 2s
Type `psql -q $DATABASE_URL -c "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', '42', 'OrderPlaced', '1999')"`
Enter
Wait+Screen /outbox.event.order/
Sleep 6s
Hide
Enter
Type "kill %1"
Enter
