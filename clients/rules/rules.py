"""The rules of a request. Each one asserts something about a history, and allows all that is harmless."""

import itertools
import math
import re
from collections.abc import Callable

from history import BROKEN, ERRORS, KEY, NEVER, NEXT, Command, Event, History, valid_until

ROUNDING = 3
SOON = 350  # includes the 250 ms that a package may pause before it replaces a connection
SECOND = 1000 + SOON
PATIENCE = 6000  # after which a package has repeated a command that has no reply
OVERTIME = 4000  # by which no wait exceeds its limit
TEMPORARY = (BROKEN, "LOADING", "MISCONF", "NOREPLICAS", "UNBLOCKED")

RULES: list[Callable[[History], None]] = []


def rule(check: Callable[[History], None]) -> Callable[[History], None]:
    RULES.append(check)
    return check


def after(history: History, time: float, delay: float) -> float:
    """Returns when a timer has fired that is set at this time. A jump of the clock can make it late."""
    end = time + delay
    for jump in history.all("jump"):
        if jump.time <= end and jump.time + int(jump.text) >= time:
            end += int(jump.text)
    return end


def logs(history: History, start: Event, end: Event = NEVER) -> list[str]:
    """Returns the warnings between two events, except for the report of a loss."""
    return [log.text for log in history.all("log") if start < log < end and not re.search(r"\blost\b", log.text)]


def names(text: str, error: str) -> bool:
    """Some client libraries remove the first word of an error."""
    return error in text or ERRORS[error] in text


def is_prompt(command: Command) -> bool:
    return command.answered.time - command.sent.time < command.block + 50


# The wait


@rule
def the_caller_gets_one_answer(history: History) -> None:
    assert len(history.all("granted", "failed")) == 1
    assert len(history.all("released")) == len(history.all("release"))


@rule
def a_grant_is_used_only_before_its_deadline(history: History) -> None:
    if history.has("granted"):
        assert history.grant, "the server has not sent this token"
        assert history.first("granted").time <= valid_until(history.grant, history.terms.first_lease) + 1


@rule
def a_prompt_grant_is_used(history: History) -> None:
    requests = history.sent("ACQUIRE")
    for index, request in enumerate(requests):
        is_alone = all(earlier.answered < request.sent and not earlier.has_no_reply for earlier in requests[:index])
        if request.block and history.next_request(request) < request.answered:
            continue  # After a message, a package may prefer an ordinary request.
        is_awaited = request.answered < history.wait_end and request.answered.time < history.terms.wait
        if request.says_yes and is_prompt(request) and is_alone and is_awaited and not history.has("jump"):
            assert history.first("granted").time == request.answered.time, request.sent


@rule
def a_waiter_asks_once_a_second(history: History) -> None:
    for request in history.sent("ACQUIRE"):
        following = history.next_request(request)
        limit = min(after(history, request.answered.time, SECOND), after(history, request.sent.time, 2 * PATIENCE))
        assert min(following, history.wait_end).time <= limit or request.sent.time >= history.terms.wait, request.sent


@rule
def only_a_lasting_error_ends_a_wait_early(history: History) -> None:
    failed = history.first("failed")
    if failed == history.wait_end and failed.time < history.terms.wait:
        # A package may give up after grants that came too late.
        requests = history.sent("ACQUIRE")
        assert any(each.says_yes or (each.reply in ("NOPERM", "MISCONF") and not each.block) for each in requests)


@rule
def a_wait_ends_at_its_limit(history: History) -> None:
    answer = history.first("granted", "failed")
    assert answer.time <= after(history, history.first("cancel", "close").time, SECOND)
    # A wait of 0 has no time of its own, so its only request gets more.
    assert answer.time <= after(history, 0, history.terms.wait + 2 * SECOND if history.terms.wait else OVERTIME)


@rule
def a_cancellation_reaches_the_caller(history: History) -> None:
    if history.wait_end.kind == "cancel":
        assert history.has("failed")


@rule
def a_prompt_grant_is_used_after_the_limit_too(history: History) -> None:
    gives_up = min([history.wait_end, *(each.sent for each in history.sent("RELEASE"))])
    for last in history.sent("ACQUIRE")[-1:]:
        if last.says_yes and is_prompt(last) and last.answered < gives_up and not history.has("jump"):
            assert history.wait_end.kind != "failed", last.sent


@rule
def errors_slow_a_waiter_down(history: History) -> None:
    requests = history.sent("ACQUIRE")
    for series in (requests[start : start + 20] for start in range(len(requests) - 19)):
        # WRONGTYPE does not count, because only polling shows when a lock of SET NX ends.
        if all(each.reply in TEMPORARY for each in series) and history.terms.first_lease >= 3000:
            assert series[-1].sent.time - series[0].sent.time >= 2000, series[0].sent


@rule
def no_notification_is_lost(history: History) -> None:
    questions = history.sent("ACQUIRE", "EXTEND")
    end = history.first("failed", "cancel", "lost", "release", "close")
    end = min([end, *(each.sent for each in history.sent("RELEASE"))])
    for message in history.all("notify"):
        # The reply to an earlier command may be older than the message. A package may await it before it asks again.
        start = max([message, *(each.answered for each in questions if each.sent < message)]).time
        following = min((each.sent for each in questions if each.sent > message), default=NEVER)
        if history.has("granted") or start + SOON < history.terms.wait:
            assert min(following, end).time <= after(history, start, SOON), message


@rule
def a_waiter_that_gives_up_leaves(history: History) -> None:
    requests = history.sent("ACQUIRE")
    may_hold = any(each.says_yes or each.has_no_reply or each.reply == "UNBLOCKED" for each in requests)
    is_queued = any(each.reply == "nil" and each.option("QUEUE") for each in requests)
    if history.has("failed") and (may_hold or is_queued) and not history.has("close"):
        assert history.sent("RELEASE")


@rule
def a_request_without_a_reply_is_cancelled(history: History) -> None:
    for release in history.sent("RELEASE"):
        if any(each.has_no_reply or each.answered > release.sent for each in history.sent("ACQUIRE")):
            assert release.option("CANCEL"), release.sent


# The next waiter. The rules of the wait and of the hold apply to a blocked request too.


@rule
def a_waiter_asks_to_hear_that_it_is_next(history: History) -> None:
    for request in history.sent("ACQUIRE"):
        if request.option("QUEUE") and request.option("NOTIFY"):
            assert request.option("NOTIFY").endswith(NEXT), request.sent


@rule
def a_waiter_blocks_once_for_each_message(history: History) -> None:
    for count, block in enumerate(history.blocks, start=1):
        assert count <= sum(message < block.sent for message in history.all("next")), block.sent


@rule
def only_a_healthy_wait_without_at_most_blocks(history: History) -> None:
    for block in history.blocks:
        previous = history.request_before(block)
        assert history.terms.at_most == math.inf, block.sent
        assert block.sent < history.wait_end, block.sent
        assert previous.reply not in ERRORS or previous.answered > block.sent, block.sent


@rule
def a_block_is_short(history: History) -> None:
    for block in history.blocks:
        assert 0 < block.block <= min(500, block.length / 3), block.sent
        assert block.sent.time + block.block <= after(history, 0, history.terms.wait) + ROUNDING, block.sent


@rule
def a_block_repeats_the_request(history: History) -> None:
    for block in history.blocks:
        previous = history.request_before(block)
        assert block.words[:4] == previous.words[:4], block.sent
        assert block.option("COOLDOWN") == previous.option("COOLDOWN"), block.sent
        assert block.option("NOTIFY"), block.sent
        assert not block.option("QUEUE"), block.sent


@rule
def a_block_has_a_connection_of_its_own(history: History) -> None:
    for block, other in itertools.product(history.blocks, history.commands):
        if other.connection == block.connection:
            assert other.block, other.sent
            assert not block.sent < other.sent < block.answered, other.sent


@rule
def an_idle_blocker_is_not_used(history: History) -> None:
    used: dict[str, float] = {}
    for block in history.blocks:
        assert block.sent.time <= after(history, used.get(block.connection, math.inf), 3000 + SOON), block.sent
        used[block.connection] = block.answered.time


@rule
def a_request_follows_a_silent_block(history: History) -> None:
    for block in history.blocks:
        end = block.sent.time + block.block
        if block.answered.time >= end + 1000 and end + SECOND < history.terms.wait and not history.has("jump"):
            assert min(history.next_request(block), history.wait_end).time <= end + SECOND, block.sent


@rule
def a_block_does_not_cost_the_position(history: History) -> None:
    for block in history.blocks:
        previous = history.request_before(block)
        is_healthy = all(each.reply == "nil" and is_prompt(each) for each in (previous, block))
        if is_healthy and previous.option("QUEUE") and not history.has("jump"):
            expiry = previous.sent.time + int(previous.option("QUEUE"))
            following = min(history.next_request(block), history.wait_end)
            assert min(following.time, history.terms.wait) <= expiry, block.sent


@rule
def a_cancellation_does_not_await_a_block(history: History) -> None:
    end = history.wait_end
    unanswered = [each for each in history.commands if each.sent < end < each.answered]
    if end.kind in ("cancel", "close") and unanswered and all(each.block for each in unanswered):
        release = min((each.sent for each in history.sent("RELEASE")), default=NEVER)
        assert release.time <= after(history, end.time, SOON), end


# The hold


@rule
def the_lock_is_lost_at_its_deadline(history: History) -> None:
    if history.grant:
        deadline = history.deadline + ROUNDING
        # A timer that a jump has delayed must look at the clock within a second.
        is_late = any(jump.time <= deadline for jump in history.all("jump"))
        assert history.hold_end.time <= (after(history, deadline, SECOND) if is_late else deadline), deadline
        if history.first("release").time >= deadline:
            assert history.first("released").text == "lost", deadline


@rule
def the_lock_is_lost_when_the_server_says_so(history: History) -> None:
    extensions = history.sent("EXTEND")
    for extension in extensions:
        is_refuted = any(each.says_yes and each.answered > extension.sent for each in extensions)
        if extension.says_gone and is_prompt(extension) and not is_refuted:
            assert history.hold_end.time <= after(history, extension.answered.time, SOON), extension.answered
    if history.first("lost") < history.first("release"):
        assert history.first("released").text == "lost"


@rule
def a_healthy_hold_is_not_lost(history: History) -> None:
    is_healthy = all(is_prompt(each) and (each.says_yes or each.reply == "nil") for each in history.commands)
    if history.grant and is_healthy and not history.has("jump", "close"):
        is_lost = history.has("lost") or history.first("released").text != "ok"
        assert not is_lost or history.hold_end.time >= valid_until(history.grant, history.terms.at_most) - ROUNDING


@rule
def no_lease_lasts_beyond_at_most(history: History) -> None:
    at_most = history.terms.at_most
    for request in history.sent("ACQUIRE"):
        # The time of QUEUE is the lease of a grant that the server hands over.
        assert max(request.length, int(request.option("QUEUE") or 0)) <= at_most, request.sent
    end = history.first("granted").time + at_most
    for extension in history.sent("EXTEND"):
        assert extension.length <= max(end - extension.sent.time, 0) + ROUNDING, extension.sent


@rule
def an_ended_hold_is_not_extended(history: History) -> None:
    extensions = history.sent("EXTEND")
    for extension in extensions:
        # A package may ask once more after the server has reported a loss.
        if not any(each.says_gone and each.answered < extension.sent for each in extensions):
            assert extension.sent.time <= after(history, history.hold_end.time, SOON), extension.sent


@rule
def the_lock_stays_for_at_least_and_for_its_cooldown(history: History) -> None:
    if not history.grant:
        return
    end = history.first("granted").time + history.terms.at_least - ROUNDING
    # At most counts from the request, so after a slow grant it can end first.
    end = min(end, history.grant.sent.time + history.terms.at_most - ROUNDING)
    assert history.grant.length >= history.terms.at_least
    assert all(each.sent.time >= end for each in history.sent("RELEASE"))
    assert all(each.sent.time + each.length >= end for each in history.sent("SHORTEN"))
    if history.terms.cooldown and history.hold_end.kind == "lost" and not history.has("close"):
        assert not history.sent("RELEASE")


# The release


@rule
def a_release_returns_within_half_a_second(history: History) -> None:
    assert history.first("released").time <= after(history, history.first("release").time, 500 + ROUNDING)


@rule
def a_release_is_repeated_until_the_lease_ends(history: History) -> None:
    if history.hold_end.kind != "release" or history.has("close") or history.first("released").text == "lost":
        return
    releases = history.sent("RELEASE", "SHORTEN")
    end = history.deadline
    if history.terms.at_least and history.sent("EXTEND"):
        # An extension that is under way must not overtake the release.
        is_awaited = any(each.answered > history.hold_end for each in history.sent("EXTEND"))
        if is_awaited and not releases:
            return
    assert releases
    if all(each.reply in (*TEMPORARY, "") for each in releases):
        last = releases[-1]
        limit = min(after(history, last.answered.time, SECOND), after(history, last.sent.time, PATIENCE))
        assert limit >= end, last.sent


@rule
def a_lasting_error_ends_a_release(history: History) -> None:
    for release, following in itertools.pairwise(history.sent("RELEASE")):
        if release.reply == "NOPERM" and is_prompt(release) and not history.has("close"):
            assert following.words != release.words or following.sent < release.answered, following.sent


@rule
def the_request_ends(history: History) -> None:
    assert all(each.sent < history.first("end") for each in history.commands)


# The log


@rule
def a_failed_release_is_logged_once(history: History) -> None:
    if not history.has("release"):
        return
    warnings = [text for text in logs(history, history.first("release")) if "release" in text.lower()]
    releases = history.sent("RELEASE", "SHORTEN")
    assert len(warnings) <= 1
    assert all(KEY in text for text in warnings)
    if releases and all(each.says_yes and is_prompt(each) for each in releases) and not history.has("jump", "close"):
        assert not warnings
    has_failed = releases and not any(each.says_yes or each.says_gone for each in releases)
    if has_failed and history.first("released").text == "ok" and not history.has("close"):
        assert warnings
        if all(each.is_refused and is_prompt(each) for each in releases):
            assert any(names(warnings[0], each.reply) for each in releases), "the warning lacks the cause"


@rule
def a_failed_extension_is_logged_but_not_each_time(history: History) -> None:
    if not history.has("granted"):
        return
    warnings = logs(history, history.first("granted"), history.hold_end)
    extensions = [each for each in history.sent("EXTEND") if each.answered < history.hold_end]
    replies = [each.reply for each in sorted(extensions, key=lambda each: each.answered)]
    series = [reply for reply, _ in itertools.groupby(replies)]
    errors = {each.reply for each in extensions if each.is_refused and not each.says_gone}
    for error in errors:
        assert sum(names(text, error) for text in warnings) <= series.count(error), error
    if any(
        each.reply in errors and is_prompt(each) and each.answered.time < history.hold_end.time for each in extensions
    ):
        assert warnings


@rule
def a_wait_that_meets_only_errors_is_logged_once(history: History) -> None:
    warnings = logs(history, history.first("ask"), history.wait_end)
    assert len(warnings) == len({re.sub(r"\d+", "", text) for text in warnings})
    since = math.inf
    for request in history.sent("ACQUIRE"):
        since = min(since, request.answered.time) if request.is_refused and not request.block else math.inf
        if request.sent.time > since + 5000 + SECOND and request.sent < history.wait_end:
            assert warnings, request.sent


@rule
def a_wait_in_a_quarantine_is_logged_once(history: History) -> None:
    warnings = [text for text in logs(history, history.first("ask"), history.wait_end) if "QUARANTINE" in text]
    assert len(warnings) <= 1
    requests = [each for each in history.sent("ACQUIRE") if each.answered < history.wait_end]
    if requests and all(each.met_quarantine and is_prompt(each) for each in requests):
        assert warnings or history.wait_end.time <= after(history, 0, 5000 + 2 * SECOND)


@rule
def a_wait_that_ends_after_errors_names_one(history: History) -> None:
    failed = history.first("failed")
    requests = history.sent("ACQUIRE")
    if failed == history.wait_end and requests and all(each.is_refused and is_prompt(each) for each in requests):
        texts = [failed.text, *(log.text for log in history.all("log"))]
        assert any(names(text, each.reply) for each in requests for text in texts)
