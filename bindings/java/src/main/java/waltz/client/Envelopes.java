package waltz.client;

import java.util.List;
import java.util.Objects;

/** Builds timers and messages from the events, labels and locks that the native library chooses. */
final class Envelopes {
    private Envelopes() {
    }

    /** Combines the data with the result of a call, which takes the worker's name and then the other arguments. */
    static Draft draft(byte[] data, String call, String worker, Object... arguments) {
        Request request = Request.of(call, Objects.requireNonNull(worker, "a worker's name"));
        for (Object argument : arguments) {
            request.put(argument);
        }
        List<?> envelope = (List<?>) Native.LIBRARY.ask(request);
        Draft draft = new Draft(data).event((String) envelope.get(0));
        ((List<?>) envelope.get(1)).forEach(label -> draft.label(text(label, 0), text(label, 1)));
        ((List<?>) envelope.get(2)).forEach(lock -> draft.writeLock(lockOf(lock)));
        ((List<?>) envelope.get(3)).forEach(lock -> draft.appendLock(lockOf(lock)));
        return draft;
    }

    private static PartitionLocalLock lockOf(Object pair) {
        return new PartitionLocalLock(text(pair, 0), text(pair, 1));
    }

    private static String text(Object pair, int index) {
        return (String) ((List<?>) pair).get(index);
    }
}
