/**
 * Fair locks with fencing tokens, for Redis and Valkey servers with the module redis-lock. Begin with {@link
 * io.github.redislock.Locks}.
 */
@NullMarked
package io.github.redislock;

import org.jspecify.annotations.NullMarked;

// The files, from the public interface down. clients/DESIGN.md explains what all packages share.
//
// The public interface
//   Locks                connects, and hands out locks
//   Hold                 a lock that is held
//   FencedLock           a reentrant lock that belongs to a thread
//   FencedReadWriteLock  a lock for one writer or many readers
//   LockOptions          the options, and their checks
//   UpdateFunction       decides what an update writes
//   *Exception           LockException, and its subclasses
//
// The adapters
//   redisson/            for code that is written for Redisson
//   shedlock/            for ShedLock
//   spring/              for Spring's connection settings and lock registries
//
// Between the callers' threads and the loop
//   Waits                starts the waits, and hands their results to the callers
//   AsyncWork            runs asynchronous work under a lock
//   Update               locks, reads, and commits what a function returns
//   internal/            waits without running other tasks, also for the adapters
//   GuardedCall          sends a guard or a commit, and repeats it
//   Reads                the commands that only read
//   Refusals             the errors which prove that a write has not run
//   ThreadHolds          the holds behind the FencedLocks and updates of one thread
//   Loss                 tells a holder that its lock is lost
//   ExitHook             shortens the leases at the end of the process
//
// One lock
//   Wait                 asks until the server grants the lock
//   Lease                extends a granted lock
//   LeasePlan            decides how long each lease is
//   TimeLimit            the time after which a lock counts as lost
//   Downgrade            makes an exclusive hold share its lock
//   Release              ends a hold on the server
//   Request              the commands that a wait and its lease share
//   EarlyReads           the reads of an update, which follow its request
//   Owner                the name that nested locks share
//   LocalQueue           lets only the first callers of a lock ask the server
//
// The way to the master
//   Router               leads a command to the master of its keys
//   Listeners            the waits and holds that a message wakes
//   Topology             knows where the masters are
//   ClientTopology       lets a client of Lettuce find its one server
//   ClusterTopology      the map of a cluster
//   Lookup               asks the nodes of a cluster in turn
//   SentinelTopology     follows the master that the sentinels name
//   Epochs               asks all sentinels, and takes the largest epoch
//   Sentinel             the connection to one sentinel
//
// The connections to one master
//   Master               chooses the connection of a command
//   Subscription         receives the messages about grants and losses
//   Blockers             the connections for requests with BLOCK
//   Pool                 the connections for one kind of command
//   Confirmation         whether the master's replies can wait for a replica
//   Connection           one connection, which notices silence
//
// Lettuce, and helpers
//   Driver               opens and closes the connections of Lettuce
//   Addresses            reads an address, and refuses what Lettuce misreads
//   ClientCheck          refuses a client that switches servers or renames keys
//   Output               reads a reply of any shape
//   Reply                a value or an error, and what that error means
//   Warnings             logs a repeated error once
//   Loop                 the thread in which waits, leases and connections change
