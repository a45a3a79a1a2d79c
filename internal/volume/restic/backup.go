// Package restic keeps backups in restic repositories. It runs shoal-restic or the machine's restic, and knows its
// arguments and answers. When to back up, and what, is up to its callers.
//
// A place has the volumes' repository at its address, and a second one below that for the swarm's records. The user's
// password opens both, and the one that nodes get only the first.
package restic

import (
	"context"
	"errors"
	"io"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/release"
)

// Repository is an opened place. It is safe for concurrent use.
type Repository struct {
	program    program
	access     cluster.BackupAccess
	options    []string
	env        []string
	knownHosts string // a path, for SFTP
	sshLog     string // the path of ssh's messages
	files      []io.Closer
}

// Open checks the access without contacting the place. cacheDir may be empty. The caller must close the repository.
func Open(access cluster.BackupAccess, cacheDir string) (*Repository, error) {
	b, err := parseBackend(access)
	if err != nil {
		return nil, err
	}

	carried, _ := release.Restic.Find()
	found, err := findProgram(carried)
	if err != nil {
		return nil, err
	}

	r := &Repository{program: found, access: access}
	if err := r.configure(b, cacheDir); err != nil {
		r.Close()
		return nil, err
	}

	return r, nil
}

// Close releases the keys.
func (r *Repository) Close() {
	for _, f := range r.files {
		f.Close()
	}
}

// Prepare makes a place ready for the nodes. With create, it makes the repository if there is none. Nothing else
// does, so that a share that is not mounted fails a backup instead of sending it to the node's own disk.
func Prepare(ctx context.Context, access cluster.BackupAccess, create bool) (cluster.BackupPlaceResult, error) {
	return preparePlace(ctx, access, create, true)
}

// preparePlace implements [Prepare]. See [checkBucket] for mayRefuse.
func preparePlace(
	ctx context.Context, access cluster.BackupAccess, create, mayRefuse bool,
) (cluster.BackupPlaceResult, error) {
	r, err := Open(access, "")
	if err != nil {
		return cluster.BackupPlaceResult{}, err
	}
	defer r.Close()

	result, err := r.inspect(ctx, create)
	if err == nil {
		err = checkBucket(ctx, access, &result, mayRefuse)
	}
	if err == nil && access.UsesREST() && !access.ReadOnly {
		// This comes first, so that a refusal leaves no repository whose password nobody has seen.
		result.AppendOnly, err = checkAppendOnly(ctx, access)
	}
	if err == nil && result.Created {
		err = r.initializeIfMissing(ctx)
	}
	if err != nil {
		return result, err
	}

	access.HostKey = result.HostKey
	if err := prepareSwarm(ctx, access); err != nil {
		return result, err
	}
	return result, r.admit(ctx, access.ForNodes())
}

// PrepareSuccessor is like [Prepare] for a repository that must not have existed under another password.
func PrepareSuccessor(ctx context.Context, access cluster.BackupAccess) (cluster.BackupPlaceResult, error) {
	result, err := preparePlace(ctx, access, true, false) // a refusal would leave the swarm without new backups
	if errors.Is(err, errWrongPassword) {
		return result, errors.New(access.Address + " already holds a repository")
	}
	return result, err
}

func (r *Repository) probe(ctx context.Context) error {
	return r.run(ctx, command{args: []string{"cat", "config", "--no-lock"}})
}

// initialize creates the repository. restic refuses to overwrite one.
func (r *Repository) initialize(ctx context.Context) error {
	return r.run(ctx, command{args: []string{"init", "--repository-version=2"}})
}

// admit adds another password to the repository, unless it has it.
func (r *Repository) admit(ctx context.Context, access cluster.BackupAccess) error {
	other, err := Open(access, "")
	if err != nil {
		return err
	}
	defer other.Close()

	if err := other.probe(ctx); !errors.Is(err, errWrongPassword) {
		return err
	}

	file, err := other.memoryFile(access.Password)
	if err != nil {
		return err
	}

	args := []string{"key", "add", "--user=shoal-nodes", "--new-password-file=" + file}
	return r.run(ctx, command{args: args, lockWait: time.Minute})
}
