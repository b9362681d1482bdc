# frozen_string_literal: true

# Holds locks with the example, as the lines of stdin say. scene.py describes the settings and the lines.

require "json"
require_relative "../../examples/ruby/redis_lock"

SETTINGS = JSON.parse(ARGV.fetch(0), symbolize_names: true)
require SETTINGS[:client] == "redis-rb" ? "redis" : "redis-client"
CLIENT_CLASS = SETTINGS[:client] == "redis-rb" ? Redis : RedisClient
SERVER = { host: "127.0.0.1", port: SETTINGS[:port] }.freeze
ADDRESS = SETTINGS[:sentinel] ? { url: "redis://main", sentinels: [SERVER] } : SERVER
LOCKS = RedisLock::Locks.new(CLIENT_CLASS, **ADDRESS, **SETTINGS.slice(:db, :timeout))
$stdout.sync = true

def report
  puts "ok #{JSON.generate(yield)}"
rescue RedisLock::Error, ArgumentError, IndexError => e
  puts outcome(e)
end

def outcome(error)
  case error
  when RedisLock::Taken then "taken"
  when RedisLock::Lost then "lost"
  when RedisLock::Halted then "halted #{error.command_number}"
  when RedisLock::Unconfirmed then "unconfirmed #{error.message}"
  when RedisLock::Error then "error #{error.message}"
  when ArgumentError then "invalid"
  else "failed"
  end
end

def read_words
  ($stdin.gets || exit).split
end

def hold(key, &work)
  LOCKS.hold(key, **SETTINGS.slice(:ttl, :wait), &work)
end

def obey(hold)
  puts "held #{hold.token}"
  until (words = read_words) == ["done"]
    step(hold, *words)
  end
end

def step(hold, command, *words)
  case command
  when "guard" then report { hold.guard(*words) }
  when "commit" then report { hold.commit(JSON.parse(words[0]), replicas: words[1]&.to_i) }
  when "end-with" then hold.commit(JSON.parse(words[0]))
  when "check" then report { hold.check! }
  when "fail" then raise IndexError
  end
end

# Adds 1 to the counter, unless this turn has done so before a lost reply.
def count_once(hold, turn)
  mark_key = "{k}:#{Process.pid}"
  count, mark = hold.guard("MGET", "{k}:count", mark_key)
  hold.guard("MSET", "{k}:count", count.to_i + 1, mark_key, turn) unless mark.to_i == turn
end

def count_to(turns)
  turn = 1
  2000.times do
    break if turn > turns

    hold("k") { |hold| count_once(hold, turn) }
    turn += 1
  rescue RedisLock::Error
    sleep 0.05
  end
end

loop do
  command, argument = read_words
  case command
  when "lock" then report { hold(argument) { |hold| obey(hold) } }
  when "count" then report { count_to(Integer(argument)) }
  end
end
