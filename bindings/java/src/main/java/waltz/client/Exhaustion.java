package waltz.client;

/**
 * Tells an {@link ExhaustionHandler} that a job's attempts are used up.
 *
 * @param attempts the number of failed attempts, including those of the exhaustion handler itself
 * @param reason the reason of the last failure as the log stores it, which never has the text of the exception
 */
public record Exhaustion(int attempts, String reason) {
    /**
     * Returns whether the handler's call to another system may have taken effect, or may still do so. That is always
     * true, because a call can succeed although its attempt fails. Look the call up or undo it by {@link Job#id}.
     */
    public boolean callMayHaveHappened() {
        return true;
    }
}
