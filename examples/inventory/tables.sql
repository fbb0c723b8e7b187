-- The read model: what each warehouse can still reserve.
CREATE TABLE stock (warehouse TEXT, product TEXT, free BIGINT NOT NULL, PRIMARY KEY (warehouse, product));
-- Deliveries and orders by their names, with the last event of each.
CREATE TABLE orders (warehouse TEXT, name TEXT, state TEXT NOT NULL, items TEXT NOT NULL, PRIMARY KEY (warehouse, name));
