"""Adds each payment to its account once.  celery -A celery_deposits worker"""

from celery_app import PersistentTask, app, locks


@app.task(base=PersistentTask)
def deposit(account: int, amount: int, payment: str) -> None:
    """`payment` is the ID of the payment. After an error of `deposit.delay`, send the same ID again."""
    key = f"account:{{{account}}}"
    with locks.lock(key, wait=1) as hold:
        if hold.guard("SISMEMBER", f"{key}:payments", payment):
            return
        balance = int(hold.guard("GET", f"{key}:balance") or 0)
        hold.commit(("SET", f"{key}:balance", balance + amount), ("SADD", f"{key}:payments", payment))
