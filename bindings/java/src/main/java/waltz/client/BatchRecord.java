package waltz.client;

import java.util.List;

/**
 * One of several records that are appended as one transaction.
 *
 * @param header 32 bits that are the application's own
 * @param data its bytes
 */
public record BatchRecord(int header, byte[] data) {
    /** Writes and reads the data of such a transaction. */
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
