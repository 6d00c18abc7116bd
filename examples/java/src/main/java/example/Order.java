package example;

import com.fasterxml.jackson.annotation.JsonProperty;

/** The payload of an OrderPlaced event. Jackson ignores any other fields. */
record Order(@JsonProperty("order_id") String id, String sku, int quantity) {}
