package shop;

import java.util.concurrent.TimeUnit;
import org.redisson.api.RBucket;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.codec.StringCodec;
import org.springframework.stereotype.Service;

/** A service that is written for Redisson, and knows nothing of redis-lock. */
@Service
class Seats {
    private final RedissonClient redisson;

    Seats(RedissonClient redisson) {
        this.redisson = redisson;
    }

    String book(String seat, String guest, Runnable payment) throws InterruptedException {
        RLock lock = redisson.getLock("seat:" + seat);
        if (!lock.tryLock(5, TimeUnit.MINUTES)) return "Try again later.";
        try {
            RBucket<String> taken = redisson.getBucket("guest:" + seat, StringCodec.INSTANCE);
            String booked = taken.get();
            if (booked == null) {
                payment.run();
                taken.set(guest);
            } else if (!booked.equals(guest)) { // A guest asks again if a reply was lost.
                return "The seat is taken.";
            }
        } finally {
            lock.unlock();
        }
        return "The seat is yours.";
    }
}
