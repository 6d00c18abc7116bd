// Writer writes an order and its event in one transaction.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5"
)

const (
	insert  = "INSERT INTO orders (id, sku, quantity) VALUES ($1, $2, $3)"
	enqueue = `
		SELECT walpost.enqueue(
			aggregate_type => 'order',
			aggregate_id   => $1,
			event_type     => 'OrderPlaced',
			payload        => $2::jsonb)`
)

type order struct {
	ID       string `json:"order_id"`
	SKU      string `json:"sku"`
	Quantity int    `json:"quantity"`
}

func place(ctx context.Context, db *pgx.Conn, o order) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, insert, o.ID, o.SKU, o.Quantity); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, enqueue, o.ID, o)
		return err
	})
}

func run(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return errors.New("usage: writer ORDER_ID SKU QUANTITY")
	}
	quantity, err := strconv.Atoi(args[2])
	if err != nil {
		return fmt.Errorf("read the quantity: %w", err)
	}
	db, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	return place(ctx, db, order{ID: args[0], SKU: args[1], Quantity: quantity})
}

func main() {
	if err := run(context.Background(), os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}
