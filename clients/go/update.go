package redislock

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

var (
	errSeveralKeys  = errors.New("redislock: Update locks one key, so it does not take WithKeys")
	errLostInUpdate = fmt.Errorf("%w before the commit", ErrLost)
)

// UpdateOption changes one call of [Client.Update]. It is an [Option] or a [CommitOption].
type UpdateOption interface{ addTo(*update) }

func (o Option) addTo(u *update)       { u.lockOptions = append(u.lockOptions, o) }
func (o CommitOption) addTo(u *update) { u.commitOptions = append(u.commitOptions, o) }

// update is one call of Update.
type update struct {
	client        *Client
	key           string
	reads         [][]any
	change        func(ctx context.Context, read []any) ([][]any, error)
	lockOptions   []Option
	commitOptions []CommitOption
}

// Update waits for the lock of key, runs the reads, and passes their replies to change. It then commits the writes that
// change returns, and releases the lock in the same step. It returns the replies of the writes, or none if there are no
// writes. A nil reply is nil. The reads must be commands that only read, such as "GET".
//
// change runs at most once, with a context like that of [Client.Do]. If it returns an error, or the lock is lost before
// the commit, nothing is written, and Update fails as Do does. Once the commit is sent, only its reply decides the
// outcome, as for [Client.Commit].
//
// Update takes [WithReplicas], and all options of a lock except [WithKeys].
func (c *Client) Update(
	ctx context.Context, key string, reads [][]any,
	change func(ctx context.Context, read []any) (writes [][]any, err error), options ...UpdateOption,
) ([]any, error) {
	u := &update{client: c, key: key, reads: slices.Clone(reads), change: change}
	for _, option := range options {
		option.addTo(u)
	}
	if err := u.check(); err != nil {
		return nil, err
	}
	var replies []any
	err := c.Do(ctx, key, func(work context.Context, _ int64) (err error) {
		replies, err = u.run(ctx, innermost(work))
		return err
	}, append(u.lockOptions, func(s *settings) { s.reads = u.reads })...)
	return replies, err
}

// check finds the mistakes in the arguments, before anything is sent. It replaces each read with a copy.
func (u *update) check() error {
	if len(newSettings(u.key, u.client.defaults, u.lockOptions).keys) > 1 {
		return errSeveralKeys
	}
	for index, command := range u.reads {
		if err := checkWords(command); err != nil {
			return err
		}
		frozen, err := freeze(command)
		if err != nil {
			return err
		}
		u.reads[index] = frozen
		if !isRead(command) {
			return fmt.Errorf("redislock: read %d of Update is no command that only reads", index+1)
		}
	}
	return nil
}

// run is the work under the lock. ctx is the caller's context.
func (u *update) run(ctx context.Context, l *lease) ([]any, error) {
	read, err := u.read(l)
	if err != nil {
		return nil, err
	}
	if err := whyNotGoOn(ctx, l); err != nil { // The reply of a guard stands also after a loss.
		return nil, err
	}
	writes, err := u.change(l.work, read)
	if err != nil || len(writes) == 0 {
		return nil, err
	}
	return u.commit(ctx, l, writes)
}

// read returns the replies of the reads. They have come with the grant, unless one has failed or is missing.
func (u *update) read(l *lease) ([]any, error) {
	replies := make([]any, len(u.reads))
	for index, command := range u.reads {
		g := &guarded{client: u.client, verb: "LOCK.GUARD", key: u.key, token: l.grant.number, words: command}
		if l.grant.read != nil {
			g.prefetch = &prefetch{g.allWords(), l.grant.read[index]}
		}
		cmd, err := g.run(l.work)
		if err != nil {
			return nil, err
		}
		replies[index] = cmd.Val()
	}
	return replies, nil
}

// commit sends the writes with the caller's context, because a loss must not end the wait for the reply. The server
// ends the hold before it replies, so an extension can get 0 meanwhile. A loss still ends the repeats.
func (u *update) commit(ctx context.Context, l *lease, writes [][]any) (replies []any, err error) {
	l.commitDecides.Store(true) // before the check, so that no loss is logged between the check and the commit
	defer func() {
		hasNotRun := err != nil && !outranksLoss(err)
		if hasNotRun {
			l.commitDecides.Store(false)
			l.warnOfLoss()
		}
	}()
	if err := whyNotGoOn(ctx, l); err != nil {
		return nil, err
	}
	// Only LOCK.RELEASE has CANCEL, without which a late copy of the request would take the lock for nobody.
	releases := l.atLeast == 0 && !l.mayArrive.Load()
	if releases {
		u.commitOptions = append(u.commitOptions, withRelease)
	}
	replies, err = u.client.Commit(ctx, u.key, l.grant.number, writes, u.commitOptions...)
	l.isReleased = releases && (err == nil || errors.As(err, new(*HaltedError)))
	return replies, err
}

func withRelease(s *commitSettings) { s.release = []any{"RELEASE"} }

// whyNotGoOn returns nil if the lock is held, and the caller still wants the update.
func whyNotGoOn(ctx context.Context, l *lease) error {
	if l.isLost() || l.client.open.Err() != nil { // A short hold has no extender yet, which would notice Close.
		return errLostInUpdate
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return nil
}
