"""Hands work over to a job. All requests that come before the job share one report.  celery -A celery_reports worker"""

import uuid

from celery_app import PersistentTask, app, locks


def make_report(account: int) -> str:
    """Stands for your slow work. It can run again, so its other effects need an idempotency key."""
    return f"the report of account {account}"


def request_report(account: int) -> str:
    """Returns the ticket of the report. After an error, call it again. While the job runs, it raises LockTaken."""
    key = f"report:{{{account}}}"
    with locks.lock(key, wait=5) as hold:
        _, ticket = hold.commit(("SET", f"{key}:ticket", uuid.uuid4().hex, "NX"), ("GET", f"{key}:ticket"))
    write_report.delay(account, ticket)  # also for an old ticket, whose request may have died
    return str(ticket)


@app.task(base=PersistentTask)
def write_report(account: int, ticket: str) -> None:
    key = f"report:{{{account}}}"
    with locks.lock(key, wait=1) as hold:
        if hold.guard("GET", f"{key}:ticket") == ticket:
            hold.commit(("HSET", f"{key}:texts", ticket, make_report(account)), ("DEL", f"{key}:ticket"))
