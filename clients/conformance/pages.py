"""The settings, scripts and ACL rules that the pages tell operators to use."""

import re

from servers import ROOT, Server

FAILOVER = (ROOT / "docs/FAILOVER.md").read_text()
OPERATIONS = (ROOT / "docs/OPERATIONS.md").read_text()
PASSWORD = "PASSWORD"


def script(word: str, language: str = "sh") -> str:
    """Returns the first block of code in FAILOVER that has `word`."""
    blocks: list[str] = re.findall(rf"```{language}\n(.*?)```", FAILOVER, re.DOTALL)
    return next(it for it in blocks if word in it)


def block(line: str) -> list[str]:
    """Returns the lines of the first block of settings that has `line`."""
    return script(line, "text").splitlines()


def setting(page: str, start: str) -> str:
    """Returns the first setting that a sentence gives with a value."""
    return str(re.findall(rf"`({start} [^`]+)`", page)[0])


def sentinel_conf(master: Server) -> list[str]:
    lines = [line.replace("10.0.0.1 6379", f"127.0.0.1 {master.port}") for line in block("port 26379")[1:]]
    assert f"sentinel monitor mymaster 127.0.0.1 {master.port} 2" in lines, "no other machine may be contacted"
    return lines


def acl_rules(user: str) -> list[str]:
    """Returns the rules that OPERATIONS gives this user."""
    return " ".join(re.findall(rf"^(?:ACL SETUSER|user) {user} (.*)", OPERATIONS, re.MULTILINE)).split()
