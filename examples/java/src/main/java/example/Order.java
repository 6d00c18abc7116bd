package example;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonProperty;

/** The payload of an OrderPlaced event. */
@JsonIgnoreProperties(ignoreUnknown = true)
record Order(@JsonProperty("order_id") String id, String sku, int quantity) {}
