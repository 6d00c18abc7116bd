// Command watermill writes a message with watermill-sql, or prints those of a topic with the Kafka subscriber.
package main

import (
	"context"
	stdsql "database/sql"
	"fmt"
	"log"
	"os"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/jackc/pgx/v5/stdlib"
)

func main() {
	run := consume
	if os.Args[1] == "write" {
		run = write
	}
	if err := run(os.Getenv("TOPIC")); err != nil {
		log.Fatal(err)
	}
}

func write(topic string) error {
	database, err := stdsql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	config := sql.PublisherConfig{SchemaAdapter: sql.DefaultPostgreSQLSchema{}, AutoInitializeSchema: true}
	publisher, err := sql.NewPublisher(sql.BeginnerFromStdSQL(database), config, nil)
	if err != nil {
		return err
	}
	event := message.NewMessage("message-"+os.Args[2], []byte(`{"order": `+os.Args[2]+`}`))
	event.Metadata.Set("name", "OrderPlaced")
	return publisher.Publish(topic, event)
}

func consume(topic string) error {
	client := kafka.DefaultSaramaSubscriberConfig()
	client.Consumer.Offsets.Initial = sarama.OffsetOldest
	client.Version = sarama.V3_6_0_0
	config := kafka.SubscriberConfig{
		Brokers:               []string{os.Getenv("KAFKA_BROKERS")},
		Unmarshaler:           kafka.DefaultMarshaler{},
		OverwriteSaramaConfig: client,
	}
	subscriber, err := kafka.NewSubscriber(config, nil)
	if err != nil {
		return err
	}
	events, err := subscriber.Subscribe(context.Background(), topic)
	if err != nil {
		return err
	}
	for event := range events {
		fmt.Printf("received %s %s %s\n", event.UUID, event.Metadata.Get("name"), event.Payload)
		event.Ack()
	}
	return nil
}
