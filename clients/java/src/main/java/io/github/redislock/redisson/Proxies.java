package io.github.redislock.redisson;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import org.jspecify.annotations.Nullable;

/** Redisson's interfaces have hundreds of methods, and each release adds some. So proxies implement them. */
final class Proxies {
    private Proxies() {}

    /** Gets the calls of a proxy, apart from the methods of Object, which go to the handler itself. */
    interface Handler extends InvocationHandler {
        @Nullable
        Object call(Method method, Object[] arguments) throws Throwable;

        @Override
        default @Nullable Object invoke(Object proxy, Method method, Object @Nullable [] given) throws Throwable {
            Object[] arguments = given == null ? new Object[0] : given;
            if (method.getDeclaringClass() != Object.class) return call(method, arguments);
            // The other object is a proxy too, and would never equal a handler.
            if (method.getName().equals("equals")) return equals(handlerOf(arguments[0]));
            return forward(this, method, arguments);
        }
    }

    static <T> T of(Class<T> type, Handler handler) {
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, handler));
    }

    static @Nullable InvocationHandler handlerOf(@Nullable Object proxy) {
        return proxy != null && Proxy.isProxyClass(proxy.getClass()) ? Proxy.getInvocationHandler(proxy) : null;
    }

    /** Calls the method, and throws its own exception, without the wrapper that reflection adds. */
    static Object forward(Object target, Method method, Object[] arguments) throws Throwable {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException e) {
            throw e.getTargetException();
        }
    }

    static UnsupportedOperationException unsupported(Method method, String alternative) {
        return new UnsupportedOperationException("redis-lock does not support "
                + method.getDeclaringClass().getSimpleName() + "." + method.getName() + ": use " + alternative);
    }
}
