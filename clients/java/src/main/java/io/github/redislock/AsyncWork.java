package io.github.redislock;

import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Runs asynchronous work under a lock, and closes the hold whatever the caller does with the result. */
final class AsyncWork<T extends @Nullable Object> {
    private final Function<? super Hold, ? extends CompletionStage<T>> work;
    private final CompletableFuture<T> result = new CompletableFuture<>();

    AsyncWork(Function<? super Hold, ? extends CompletionStage<T>> work) {
        this.work = work;
    }

    CompletableFuture<T> runWith(CompletableFuture<Hold> granted) {
        // A caller that ends the result ends the wait. After the grant, `cancel` has no effect.
        result.whenComplete((_, _) -> granted.cancel(false));
        granted.whenComplete((hold, error) -> {
            if (error != null) result.completeExceptionally(error);
            else if (result.isDone()) hold.lease.end(0); // The caller has given up just before the grant.
            else run(hold);
        });
        return result;
    }

    private void run(Hold hold) {
        hold.keepWithoutReference(); // Work can go on although nothing refers to its stage.
        // Within thenCompose, work that throws at once becomes a failed stage too.
        CompletableFuture<T> ended = CompletableFuture.completedFuture(hold)
                .thenCompose(held -> Objects.requireNonNull(work.apply(held), "the work has returned no stage"));
        ended.whenComplete((value, error) -> closeAndComplete(hold, value, error));
    }

    private void closeAndComplete(Hold hold, T value, @Nullable Throwable workError) {
        hold.closeAsync().whenComplete((_, closeError) -> {
            if (closeError != null) fail(unwrap(closeError), workError);
            else if (workError != null) result.completeExceptionally(unwrap(workError));
            else result.complete(value);
        });
    }

    private void fail(Throwable closeError, @Nullable Throwable workError) {
        Throwable ofWork = workError == null ? null : unwrap(workError);
        // A loss would hide that the commands of a commit may have run.
        if (ofWork instanceof UnconfirmedException || ofWork instanceof HaltedException) {
            ofWork.addSuppressed(closeError);
            result.completeExceptionally(ofWork);
            return;
        }
        if (ofWork != null) closeError.addSuppressed(ofWork);
        result.completeExceptionally(closeError);
    }

    private static Throwable unwrap(Throwable error) {
        return error instanceof CompletionException ? Objects.requireNonNullElse(error.getCause(), error) : error;
    }
}
