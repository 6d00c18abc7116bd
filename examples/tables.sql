-- The writer's table.
CREATE TABLE orders (
    id       text    PRIMARY KEY,
    sku      text    NOT NULL,
    quantity integer NOT NULL CHECK (quantity > 0)
);

-- The consumer's table. It has no unique key, so only the inbox prevents a second reservation.
CREATE TABLE reservations (
    order_id text    NOT NULL,
    sku      text    NOT NULL,
    quantity integer NOT NULL
);
