package restic

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
)

// The names of a [SwarmFile].
const (
	RecordsFile = "swarm.backup"
	ImagesFile  = "swarm.images"
)

// IDSeparator joins the IDs of the archives that together have a swarm's images.
const IDSeparator = "+"

const tagAutomatic = "shoal-automatic"

// SwarmFile is a backup of a swarm's records or images.
type SwarmFile struct {
	Name string
	// Automatic means that no user asked for it. Only such files are pruned.
	Automatic bool
	// Images has the IDs of the archives that go with automatic records.
	Images string
	// Lifetime applies to automatic records.
	Lifetime Lifetime
	// IsFromFollower means that a manager other than the leader saves the file. It does not create the repository.
	IsFromFollower bool

	// The rest is set in a listing.
	ID      string
	At      time.Time
	SwarmID string
}

// OpenSwarm is like [Open] for the repository with the swarm's records.
func OpenSwarm(ctx context.Context, access cluster.BackupAccess) (*Repository, error) {
	found, _, err := findSwarmRepository(ctx, access)
	if err != nil {
		return nil, err
	}
	return Open(found, "")
}

// SaveSwarm stores a file of the swarm, reads it back, and returns its ID.
func SaveSwarm(
	ctx context.Context, access cluster.BackupAccess, cacheDir string, f SwarmFile, content io.ReadSeeker,
) (string, error) {
	if err := Claim(ctx, access, cacheDir); err != nil { // which also fails if the whole place is missing
		return "", err
	}

	r, err := OpenSwarm(ctx, access)
	if err != nil {
		return "", err
	}
	defer r.Close()

	save := command{
		args:       []string{"--host=" + access.SwarmID, "--stdin", "--stdin-filename=" + f.Name},
		stdin:      content,
		lockWait:   time.Minute,
		background: f.Name == ImagesFile,
	}
	if f.Automatic {
		save.args = append(save.args, "--tag="+tagAutomatic+",images="+f.Images+f.Lifetime.tags())
	}

	made, err := r.writeSnapshot(ctx, save)
	if errors.Is(err, errNoRepository) { // versions up to 0.3.0 did not make it with the place
		if f.IsFromFollower {
			return "", fmt.Errorf("%w: to create the repository for the cluster state, run 'shoal backup update %s'",
				err, access.Name)
		}
		if err := r.initializeIfMissing(ctx); err != nil {
			return "", err
		}
		made, err = r.writeSnapshot(ctx, save)
	}
	if err != nil {
		return "", err
	}

	return made.ID, r.compareFile(ctx, made.ID, f.Name, content)
}

// prepareSwarm makes the repository for the records if there is none.
func prepareSwarm(ctx context.Context, access cluster.BackupAccess) error {
	chosen, err := chooseSwarmRepository(ctx, access)
	if err != nil {
		return err
	}

	r, err := Open(chosen, "")
	if err != nil {
		return err
	}
	defer r.Close()

	return r.initializeIfMissing(ctx)
}

// initializing lets one caller at a time create a repository, which only the leader does. restic has no lock for it,
// and two runs leave a configuration that the other's key cannot read.
var initializing = semaphore.NewWeighted(1)

var errLeadershipEnded = errors.New("the leader has changed before the repository was created: repeat the command")

type leadershipKey struct{}

// WithLeadership returns a context in which a repository is created only until leadership is done. The next leader may
// begin to create the same one. Other work goes on.
func WithLeadership(ctx, leadership context.Context) context.Context {
	return context.WithValue(ctx, leadershipKey{}, leadership)
}

func (r *Repository) initializeIfMissing(ctx context.Context) error {
	if err := r.probe(ctx); !errors.Is(err, errNoRepository) { // so a repository that hangs holds up no other
		return err
	}

	if err := initializing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer initializing.Release(1)

	if err := r.probe(ctx); !errors.Is(err, errNoRepository) {
		return err
	}

	if leadership, isLimited := ctx.Value(leadershipKey{}).(context.Context); isLimited {
		if leadership.Err() != nil {
			return errLeadershipEnded
		}

		limited, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(leadership, func() { cancel(errLeadershipEnded) })()
		ctx = limited
	}
	return r.initialize(ctx)
}

func (r *Repository) compareFile(ctx context.Context, id, name string, content io.ReadSeeker) error {
	sent, stored := sha256.New(), sha256.New()
	if _, err := content.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err := io.Copy(sent, content); err != nil {
		return err
	}

	err := r.ReadFile(ctx, id, name, func(file io.Reader) error {
		_, err := io.Copy(stored, file)
		return err
	})
	if err == nil && !bytes.Equal(stored.Sum(nil), sent.Sum(nil)) {
		return fmt.Errorf("backup %s differs from what was sent", id)
	}
	return err
}

// ReadFile passes the contents of a [SwarmFile] to read. They are whole only if it returns nil.
func (r *Repository) ReadFile(ctx context.Context, id, name string, read func(io.Reader) error) error {
	return r.stream(ctx, []string{"dump", "--no-lock", "--", id, "/" + name}, read)
}

// ListFiles returns the files of all swarms, the oldest first. A place that has never had any yields none.
func (r *Repository) ListFiles(ctx context.Context) (all []SwarmFile, err error) {
	snapshots, err := r.listSnapshots(ctx)
	if errors.Is(err, errNoRepository) {
		return nil, nil
	}

	for _, s := range snapshots {
		all = append(all, s.asSwarmFile())
	}
	return all, err
}

func (s snapshot) asSwarmFile() SwarmFile {
	return SwarmFile{
		Name:      strings.TrimPrefix(strings.Join(s.Paths, " "), "/"),
		Automatic: slices.Contains(s.Tags, tagAutomatic),
		Images:    s.tag("images"),
		ID:        s.ID,
		At:        s.Time,
		SwarmID:   s.Hostname,
	}
}

// FindImages returns those of all files that have the images for these records. By hand, and up to version 0.3.0, they
// are saved just before them.
func (f SwarmFile) FindImages(all []SwarmFile) (found []SwarmFile) {
	for _, other := range all {
		isNamed := func(id string) bool { return id != "" && strings.HasPrefix(other.ID, id) }
		switch {
		case other.Name != ImagesFile || other.SwarmID != f.SwarmID:
		case slices.ContainsFunc(strings.Split(f.Images, IDSeparator), isNamed):
			found = append(found, other)
		case !f.Automatic && !other.At.After(f.At):
			found = []SwarmFile{other}
		}
	}
	return found
}

// PruneSwarm deletes the swarm's automatic records that keep does not cover, and the images that no records need.
func PruneSwarm(ctx context.Context, access cluster.BackupAccess, cacheDir string, keep cluster.Retention) error {
	if keep == (cluster.Retention{}) || access.AppendOnly {
		return nil
	}

	r, err := OpenSwarm(ctx, access)
	if err != nil {
		return err
	}
	defer r.Close()

	all, err := r.ListFiles(ctx)
	expired := findExpiredFiles(all, access.SwarmID, keep, time.Now())
	if err != nil || len(expired) == 0 {
		return err
	}
	if err := Claim(ctx, access, cacheDir); err != nil {
		return err
	}

	ctx, cancel := wait.WithGrace(ctx, pruneGrace)
	defer cancel()

	if err := r.forget(ctx, expired); err != nil {
		return err
	}
	return r.run(ctx, command{args: []string{"prune"}, background: true})
}

func findExpiredFiles(all []SwarmFile, swarmID string, keep cluster.Retention, now time.Time) (ids []string) {
	var series []cluster.Backup
	for _, f := range all {
		if f.Automatic && f.SwarmID == swarmID && f.Name == RecordsFile {
			series = append(series, cluster.Backup{ID: f.ID, At: f.At})
		}
	}

	expired, needed := findExpired(series, keep, now), map[string]bool{}
	for _, f := range all {
		if expired[f.ID] {
			ids = append(ids, f.ID)
		} else if f.Name == RecordsFile {
			for _, images := range f.FindImages(all) {
				needed[images.ID] = true
			}
		}
	}

	for _, f := range all {
		isOwn := f.Automatic && f.SwarmID == swarmID && f.Name == ImagesFile
		if isOwn && !needed[f.ID] && now.Sub(f.At) > keepAllWithin { // its records may be yet to come
			ids = append(ids, f.ID)
		}
	}

	return ids
}
