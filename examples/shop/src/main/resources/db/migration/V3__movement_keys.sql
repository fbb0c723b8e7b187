-- A generated id differs after a rebuild, so the key comes from the transaction.
ALTER TABLE movements DROP COLUMN id;
ALTER TABLE movements ADD PRIMARY KEY (product, transaction_id);
