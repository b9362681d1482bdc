import type { Line } from './line';

/** A line with this many unanswered commands has a queue. */
const QUEUE_LENGTH = 8;
const MAX_LINES = 8;

/** The lines for one kind of command. There is one, unless commands queue up. */
export class Pool {
  lines: Line[] = [];

  constructor(private readonly open: () => Line) {}

  first(): Line {
    return this.lines[0] ?? this.add();
  }

  remove(line: Line): void {
    this.lines = this.lines.filter((other) => other !== line);
  }

  /** Commands with the same topic, such as the requests for one key, stay in order. */
  lineFor(topic: string): Line {
    const free = this.lines.find(({ topics }) => topics.has(topic)) ?? this.lines.find((it) => it.pending < QUEUE_LENGTH);
    if (free || this.lines.length < MAX_LINES) return free ?? this.add();
    // The first line keeps a short queue, because releases and guarded commands use it.
    return this.lines.slice(1).reduce((best, line) => (line.pending < best.pending ? line : best));
  }

  private add(): Line {
    const line = this.open();
    this.lines.push(line);
    return line;
  }
}
