package shop;

import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.context.event.EventListener;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

/** The work that only one instance does. */
@Component
class Duties {
    /** Each instance tries every second, and one of them writes the report of the hour. */
    @Scheduled(fixedDelay = 1000)
    @SchedulerLock(name = "report", lockAtLeastFor = "1h")
    public void report() {
        System.out.println("I write the report.");
    }

    @EventListener(OnGrantedEvent.class)
    public void lead() {
        System.out.println("I lead.");
    }

    @EventListener(OnRevokedEvent.class)
    public void stepDown() {
        System.out.println("I step down.");
    }
}
