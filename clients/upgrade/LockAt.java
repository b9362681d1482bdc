import io.github.redislock.LockOptions;
import io.github.redislock.Locks;
import java.time.Duration;

/** Leaves a lock at each address in the arguments. Its key is the address. */
final class LockAt {
    public static void main(String[] addresses) throws InterruptedException {
        LockOptions options = LockOptions.defaults().withTtl(Duration.ofMinutes(10));
        for (String address : addresses) {
            try {
                Locks.connect(address).acquire(address, options);
            } catch (RuntimeException error) {
                System.out.println(address + ": " + error);
            }
        }
        Runtime.getRuntime().halt(0); // A normal exit would release the locks.
    }
}
