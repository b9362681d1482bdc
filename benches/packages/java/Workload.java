/** What the callers of a worker do. */
interface Workload {
    /** Returns the reply to one line of the input. */
    Object respond(String line) throws Exception;

    static long nanoseconds(String seconds) {
        return (long) (Double.parseDouble(seconds) * 1e9);
    }
}
