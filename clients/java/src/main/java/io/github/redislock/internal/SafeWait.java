package io.github.redislock.internal;

import java.lang.annotation.ElementType;
import java.lang.annotation.Target;

/** Allows the calls that pom.xml forbids because they can run other tasks: see {@link Blocking}. */
@Target({ElementType.METHOD, ElementType.TYPE})
public @interface SafeWait {
    /** Says why no other task can run here. */
    String value();
}
