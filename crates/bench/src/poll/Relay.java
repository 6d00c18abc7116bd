import io.namastack.outbox.annotation.OutboxHandler;
import io.namastack.outbox.handler.OutboxRecordMetadata;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/** The benchmark's namastack application, which publishes each outbox record to Kafka. */
@EnableAutoConfiguration
public class Relay {
    private final KafkaProducer<String, String> producer;
    private final String topic;

    public Relay(Environment environment) {
        var settings = Binder.get(environment).bind("producer", Bindable.mapOf(String.class, String.class)).get();
        var serializer = new StringSerializer();
        producer = new KafkaProducer<>(Map.<String, Object>copyOf(settings), serializer, serializer);
        topic = environment.getRequiredProperty("topic");
    }

    /** Waits for the broker, like namastack's own Kafka handler, because returning marks the record as completed. */
    @OutboxHandler
    public void publish(String payload, OutboxRecordMetadata metadata) throws Exception {
        var record = new ProducerRecord<>(topic, metadata.getKey(), payload);
        metadata.getContext().forEach((name, value) ->
            record.headers().add(name, value == null ? null : value.getBytes(StandardCharsets.UTF_8)));
        producer.send(record).get();
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Relay.class, arguments);
    }
}
