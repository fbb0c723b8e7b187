package waltz.client;

/** A context that appends a text to partition 0, without locks. */
class TextContext extends TransactionContext {
    private final String text;

    TextContext(String text) {
        this.text = text;
    }

    @Override
    public int partitionId(int numPartitions) {
        return 0;
    }

    @Override
    public boolean execute(TransactionBuilder builder) {
        builder.setTransactionData(text, Serializer.UTF_8);
        return true;
    }
}
