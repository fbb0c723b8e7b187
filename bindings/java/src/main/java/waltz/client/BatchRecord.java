package waltz.client;

import java.util.List;

/**
 * One of several records that are appended as one transaction.
 *
 * @param header an application-defined 32-bit value
 * @param data the record's payload
 */
public record BatchRecord(int header, byte[] data) {
    /** Converts between a list of records and the data of one transaction. */
    public static final Serializer<List<BatchRecord>> BATCH = new Serializer<>() {
        @Override
        public byte[] serialize(List<BatchRecord> records) {
            List<?> parts = records.stream().map(one -> List.of(Integer.toUnsignedLong(one.header), one.data)).toList();
            return (byte[]) Native.LIBRARY.ask("write_batch", parts);
        }

        @Override
        public List<BatchRecord> deserialize(byte[] bytes) {
            return ((List<?>) Native.LIBRARY.ask("read_batch", (Object) bytes)).stream()
                .map(told -> (List<?>) told)
                .map(told -> new BatchRecord(((Long) told.get(0)).intValue(), (byte[]) told.get(1)))
                .toList();
        }
    };
}
