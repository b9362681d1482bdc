"""Pastes a block of a page into an interactive shell, which has no `set -e`. One of its steps can fail."""

import os
import re
import subprocess
import textwrap
from dataclasses import dataclass

from servers import ROOT, Server
from site_under_test import SHELL_LIMIT_S, Site

# Each function that calls `step` writes its command to the file STEPS, and fails if the command has the words FAILING.
STEP = """
step() {
  local words=${*//$'\\n'/ }
  echo "$words" >>"$STEPS"
  [[ -z $FAILING || $words != *"$FAILING"* ]]
}
"""
# The test is systemd: it reads the request from the output, and answers with a status.
STAND_INS = """
sudo() { if [ "$(type -t "$1")" = function ]; then "$@"; else step "$@" && "$@"; fi; }
systemctl() { step systemctl "$@" && echo "systemctl $*" && read -r -u "$ANSWERS" answer && return "$answer"; }
make() { step make "$@"; }
apt-get() { step apt-get "$@"; }
redis-cli() {
  [[ " $* " != *" -h "* || " $* " = *" -h 127.0.0.1 "* ]] || { echo "another host: $*"; return 1; }
  if step redis-cli "$@"; then
    command redis-cli -p "$PORT" "$@"
  elif [[ " $* " = *" -e "* ]]; then
    command redis-cli -p "$PORT" -e FAILING
  else
    command redis-cli -p "$PORT" FAILING
  fi
}
"""
# Makes a loop with a limit end soon.
HURRY = "sleep() { command sleep 0.01; }"
NO_SUCH_SERVICE = 5


def blocks(page: str) -> list[str]:
    found = re.findall(r"```sh\n(.*?) *```", (ROOT / page).read_text(), re.DOTALL)
    return [textwrap.dedent(it) for it in found]


def find_block(page: str, word: str) -> str:
    [block] = [it for it in blocks(page) if word in it]
    return block


@dataclass
class Outcome:
    status: int
    output: str
    steps: list[str]

    def expect_success(self) -> str:
        assert self.status == 0, self
        return self.output

    def expect_stop_at(self, words: str) -> None:
        """A loop may repeat the failed step. No other step may follow it."""
        assert self.status != 0, self
        has_words = [words in it for it in self.steps]
        assert any(has_words), self
        assert all(has_words[has_words.index(True) :]), self


class Terminal:
    """A shell on the machine of `server`, whose service is `redis-server`. All system folders are the server's folder.

    `setup` has lines that run before each block, and `options` those of the service.
    """

    def __init__(self, site: Site, server: Server, *setup: str) -> None:
        self.site, self.server = site, server
        self.setup = list(setup)
        self.options: list[str] = []

    def localize(self, block: str) -> str:
        folders = r"/etc/redis(?!-)|/var/lib/redis|/usr(/local)?/lib/redis/modules|/usr/local|/backup"
        assert not re.search(r"[ =]/(etc|var|usr)/(?!redis-password)", re.sub(folders, "FOLDER", block)), block
        places = {"/backup": self.site.folder}
        block = re.sub(folders, lambda it: str(places.get(it[0], self.server.folder)), block)
        return block.replace("redis:redis", "$UID")

    def paste(self, block: str, failing: str = "") -> Outcome:
        """Each step that has the words `failing` fails. For redis-cli, the server then replies with an error."""
        steps = self.site.folder / "steps"
        steps.write_text("")
        typed = self.site.folder / "typed"
        typed.write_text("\n".join([STEP, STAND_INS, *self.setup, self.localize(block), 'echo "status $?"\n']))
        answers, answer = os.pipe()
        env = {"STEPS": steps, "FAILING": failing, "ANSWERS": answers, "PORT": self.server.port}
        env |= {"PS1": "", "PS2": "", "HISTFILE": ""}
        output = ""
        with (
            typed.open() as keyboard,
            open(answers),
            open(answer, "w") as systemd,
            subprocess.Popen(
                ["timeout", "-s", "KILL", str(SHELL_LIMIT_S), "bash", "--norc", "--noediting", "-i"],
                env=self.site.env | {name: str(value) for name, value in env.items()},
                cwd=self.server.folder,
                stdin=keyboard,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                pass_fds=[answers],
                start_new_session=True,
            ) as shell,
        ):
            assert shell.stdout
            for line in shell.stdout:
                if line.startswith("systemctl "):
                    print(self.serve(*line.split()[1:]), file=systemd, flush=True)
                elif not re.match("bash: (cannot set terminal process group|no job control)", line):
                    output += line
        assert "another host" not in output
        ending = re.search(r"status (\d+)\nexit\n\Z", output)
        assert ending, f"the block has hung, or has closed the shell: {output[-2000:]}"
        return Outcome(int(ending[1]), output[: ending.start()], steps.read_text().splitlines())

    def serve(self, action: str, service: str = "") -> int:
        if action == "daemon-reload":
            return 0
        if service != "redis-server":
            return NO_SUCH_SERVICE
        if action in ("stop", "restart"):
            self.server.process.terminate()  # Like systemd, this sends the signal only once.
            assert self.server.process.wait(SHELL_LIMIT_S) == 0
            assert "CRITICAL" not in (self.server.folder / "log").read_text()
        if action == "stop" or self.server.process.poll() is None:
            return 0
        return 0 if self.server.start(*self.options) else 1
