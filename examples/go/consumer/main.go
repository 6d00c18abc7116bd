// Consumer reserves stock once for each order, however often its event arrives.
package main

import (
	"cmp"
	"context"
	"encoding/json/v2"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	receive = "SELECT walpost_inbox.receive('inventory', $1)"
	reserve = "INSERT INTO reservations (order_id, sku, quantity) VALUES ($1, $2, $3)"
)

type order struct {
	ID       string `json:"order_id"`
	SKU      string `json:"sku"`
	Quantity int    `json:"quantity"`
}

func header(record *kgo.Record, name string) string {
	for _, h := range record.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}

// handle records the ID and the reservation in one transaction.
func handle(ctx context.Context, db *pgx.Conn, record *kgo.Record) (delivery string, err error) {
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if err := tx.QueryRow(ctx, receive, header(record, "id")).Scan(&delivery); err != nil {
			return err
		}
		if delivery != "first" || header(record, "event_type") != "OrderPlaced" {
			return nil
		}
		var o order
		if err := json.Unmarshal(record.Value, &o); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, reserve, o.ID, o.SKU, o.Quantity)
		return err
	})
	return delivery, err
}

func run(ctx context.Context) error {
	db, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	consumer, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BROKERS"), ",")...),
		kgo.ConsumerGroup(cmp.Or(os.Getenv("KAFKA_GROUP"), "inventory")),
		kgo.ConsumeTopics(cmp.Or(os.Getenv("KAFKA_TOPIC"), "outbox.event.order")),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.AutoCommitMarks(),
	)
	if err != nil {
		return err
	}
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			delivery, err := handle(ctx, db, record)
			if err != nil {
				return fmt.Errorf("handle the record at offset %d: %w", record.Offset, err)
			}
			fmt.Printf("%s: %s\n", header(record, "id"), delivery)
			// The client commits only marked offsets, so a failed record arrives again.
			consumer.MarkCommitRecords(record)
		}
	}
}

func main() {
	log.Fatal(run(context.Background()))
}
