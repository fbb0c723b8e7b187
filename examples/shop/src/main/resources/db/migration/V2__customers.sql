ALTER TABLE movements ADD COLUMN customer text;
ALTER TABLE movements ADD COLUMN email text;
CREATE INDEX ON movements (customer);
