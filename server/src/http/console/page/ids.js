// Reads the ids of transactions and jobs in every form in which the console and the commands print them.

const ID = /^(?:p?(\d+)\/)?(\d+|\d{1,3}(?:,\d{3})+)$/;

/** Reads `1234`, `1,234` or `0/1234` as the digits of an `id` and perhaps a `partition`. Anything else is undefined. */
export function readId(text) {
  const [, partition, id] = ID.exec(text?.trim() ?? '') ?? [];
  return id && { partition, id: id.replaceAll(',', '') };
}

/** An id as the node takes it: without separators. Other texts stay as they are. */
export function plainId(text) {
  const { partition, id } = readId(text) ?? { id: text };
  return partition ? `${partition}/${id}` : id;
}

/** The partitions of a log that may have a transaction with this id. */
export function partitionsWith(cluster, log, id) {
  const all = cluster.partitions.filter((one) => one.log === log);
  return all.filter((one) => all.length === 1 || !one.open || (one.hwm ?? -1) >= Number(id)).map((one) => one.partition);
}
