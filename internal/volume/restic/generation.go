package restic

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// tagRestored marks a tiny snapshot that a restored swarm leaves among the volumes' backups, where all nodes can read
// it. Its tags "swarm" and "at" hold the swarm's ID and generation.
const tagRestored = "shoal-restored"

var errReadOnly = errors.New("this swarm is a drill, so it does not write to backup repositories")

func (r *Repository) explainReadOnly() error {
	if r.access.Retired {
		return errors.New("shoal swarm rotate-keys has replaced this repository, so the swarm only reads it")
	}
	return errReadOnly
}

// ReplacedError means that the place belongs to a later generation of the swarm.
type ReplacedError struct {
	Place      string
	Generation int64
}

func (e *ReplacedError) Error() string {
	return fmt.Sprintf("this swarm was restored on other machines at %s, so it no longer writes there. "+
		"Shut it down or, if it is the one that counts: shoal backup update --take-back %s",
		time.Unix(e.Generation, 0).UTC().Format(time.RFC3339), e.Place)
}

// Claim returns a [ReplacedError] if the place has the mark of a later generation. Otherwise it makes sure that it has
// the mark of this one.
func Claim(ctx context.Context, access cluster.BackupAccess, cacheDir string) error {
	r, err := Open(access, cacheDir)
	if err != nil {
		return err
	}
	defer r.Close()

	return r.claim(ctx)
}

// claim precedes every backup and prune, so a mark that a restore could not write is made up for.
func (r *Repository) claim(ctx context.Context) error {
	c, err := r.readCatalog(ctx, "--tag="+tagRestored)
	switch latest := c.generations[r.access.SwarmID]; {
	case err != nil, latest == r.access.Generation:
		return err
	case latest > r.access.Generation:
		return &ReplacedError{Place: r.access.Name, Generation: latest}
	}

	return r.writeMark(ctx, tagRestored, time.Unix(r.access.Generation, 0))
}

func (r *Repository) writeMark(ctx context.Context, tag string, at time.Time) error {
	_, err := r.writeSnapshot(ctx, command{
		args: []string{
			"--host=" + tag, fmt.Sprintf("--tag=%s,at=%d,swarm=%s", tag, at.Unix(), r.access.SwarmID),
			timeOption(time.Unix(0, 0)), // restic's "latest" is never a mark
			"--stdin", "--stdin-filename=" + tag,
		},
		stdin:    strings.NewReader(at.UTC().Format(time.RFC3339)),
		lockWait: time.Minute,
	})
	return err
}

// markedAt returns the Unix time of a mark, or 0.
func (s snapshot) markedAt() int64 {
	at, _ := strconv.ParseInt(s.tag("at"), 10, 64)
	return at
}

// Contents is what a restore needs to know of a place.
type Contents struct {
	// Backups is sorted with the oldest first.
	Backups []cluster.Backup
	// Generations holds the latest generation of each swarm that has been restored, by its ID.
	Generations map[string]int64
	HostKey     string
}

// Survey lists a place, and writes nothing there.
func Survey(ctx context.Context, access cluster.BackupAccess) (Contents, error) {
	r, err := Open(access, "")
	if err != nil {
		return Contents{}, err
	}
	defer r.Close()

	c, err := r.readCatalog(ctx)
	if err != nil {
		return Contents{}, err
	}

	hostKey, err := r.readHostKey()
	return Contents{Backups: c.backups, Generations: c.generations, HostKey: hostKey}, err
}

// onlyReads reports whether the command is known to leave the place as it is.
func (c command) onlyReads() bool {
	return slices.Contains([]string{"cat", "dump", "list", "restore", "snapshots", "stats"}, c.args[0]) &&
		(slices.Contains(c.args, "--no-lock") || slices.Contains(c.args, "--no-lock=true"))
}
