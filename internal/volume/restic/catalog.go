package restic

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// restic also writes a snapshot if files were unreadable, and only its exit code shows that. So a backup counts as
// whole once a second snapshot, its receipt, names it. Adding a tag instead would take the exclusive lock, and so wait
// for the backups of all other nodes.
const (
	tagBackup       = "shoal"
	tagNeedsReceipt = "needs-receipt"
	tagReceipt      = "shoal-receipt"
	// receiptFileName is a receipt's only file, with the volume's settings.
	receiptFileName = "volume.json"

	unconfirmedSuffix = "-unconfirmed"

	// largePlace is the number of snapshots from which a restore does not wait for all to be read, one request each.
	largePlace = 500
	// maxSnapshots bounds the memory of a listing.
	maxSnapshots = 1 << 20
)

// shortID returns as much of a snapshot's ID as restic 0.14 reports after a backup.
func shortID(id string) string { return fmt.Sprintf("%.8s", id) }

// snapshot is an entry of `restic snapshots`.
type snapshot struct {
	ID       string
	Time     time.Time
	Hostname string
	Tags     []string
	Paths    []string
}

// tag returns the value of the tag NAME=VALUE, or "".
func (s snapshot) tag(name string) string {
	for _, tag := range s.Tags {
		if value, ok := strings.CutPrefix(tag, name+"="); ok {
			return value
		}
	}
	return ""
}

func (s snapshot) asBackup(hasReceipt bool) cluster.Backup {
	b := cluster.Backup{
		ID:          s.ID,
		At:          s.Time,
		Volume:      s.tag("volume"),
		VolumeID:    s.tag("id"),
		Slot:        s.tag("slot"),
		Mark:        s.dataMark(),
		Incomplete:  s.tag("id") == "" || !hasReceipt && slices.Contains(s.Tags, tagNeedsReceipt),
		Unconfirmed: strings.HasSuffix(s.Hostname, unconfirmedSuffix),
	}
	b.Epoch, _ = strconv.ParseUint(s.tag("epoch"), 10, 64) // 0 stands for unknown
	b.Size, _ = strconv.ParseInt(s.tag("size"), 10, 64)
	return b
}

// dataMarkTags returns the tags that hold a mark, with a leading comma.
func dataMarkTags(m cluster.DataMark) string {
	if m.IsZero() {
		return ""
	}
	return fmt.Sprintf(",revision=%d,migrated=%d", m.Revision, m.At.UnixNano())
}

// dataMark returns the mark in a backup's tags. It is zero if they are missing or invalid.
func (s snapshot) dataMark() cluster.DataMark {
	revision, revisionErr := strconv.ParseUint(s.tag("revision"), 10, 31)
	nanoseconds, timeErr := strconv.ParseInt(s.tag("migrated"), 10, 64)
	if revisionErr != nil || timeErr != nil {
		return cluster.DataMark{}
	}
	return cluster.DataMark{Revision: int(revision), At: time.Unix(0, nanoseconds).UTC()}
}

// catalog holds some of a repository's snapshots.
type catalog struct {
	backups  []cluster.Backup    // the oldest first
	receipts map[string]snapshot // by the short ID of the backup
	marks    []snapshot          // see [tagPruned]

	generations map[string]int64 // by the swarm's ID; see [tagRestored]
}

// readCatalog lists the snapshots that the arguments of `restic snapshots` select. For any filter, restic reads all
// snapshots that are not in its cache; for IDs, only those.
func (r *Repository) readCatalog(ctx context.Context, args ...string) (catalog, error) {
	c := catalog{backups: []cluster.Backup{}, receipts: map[string]snapshot{}, generations: map[string]int64{}}
	var backups []snapshot
	err := r.stream(ctx, append([]string{"snapshots", "--no-lock", "--json"}, args...), func(out io.Reader) error {
		return decodeSnapshots(out, func(s snapshot) {
			switch {
			case slices.Contains(s.Tags, tagReceipt):
				c.receipts[s.tag("of")] = s
			case slices.Contains(s.Tags, tagBackup):
				backups = append(backups, s)
			case slices.Contains(s.Tags, tagPruned):
				c.marks = append(c.marks, s)
			case slices.Contains(s.Tags, tagRestored):
				c.generations[s.tag("swarm")] = max(c.generations[s.tag("swarm")], s.markedAt())
			}
		})
	})

	for _, s := range backups {
		receipt := c.receipts[shortID(s.ID)]
		b := s.asBackup(receipt.ID != "")
		b.Needs, _ = strconv.ParseInt(receipt.tag("needs"), 10, 64) // 0 stands for unknown
		c.backups = append(c.backups, b)
	}

	slices.SortStableFunc(c.backups, func(a, b cluster.Backup) int { return a.At.Compare(b.At) })
	return c, err
}

// decodeSnapshots calls visit for each element of a JSON list, which is never held as a whole.
func decodeSnapshots(r io.Reader, visit func(snapshot)) error {
	list := json.NewDecoder(r)
	if open, err := list.Token(); err != nil || open == nil { // restic writes null for none
		return err
	}

	for n := 0; list.More(); n++ {
		if n == maxSnapshots {
			return fmt.Errorf("there are more than %d snapshots: delete some with restic forget", maxSnapshots)
		}

		var s snapshot
		if err := list.Decode(&s); err != nil {
			return err
		}

		visit(s)
	}

	_, err := list.Token()
	return err
}

// stream runs a command that takes no lock, and lets read parse its output.
func (r *Repository) stream(ctx context.Context, args []string, read func(io.Reader) error) error {
	out, w := io.Pipe()
	parsed := make(chan error, 1)
	go func() {
		parsed <- read(out)
		_, _ = io.Copy(io.Discard, out) // fails only if the pipe is closed with an error
	}()

	err := r.runOnce(ctx, command{args: args, stdout: w})
	w.Close()
	if parseErr := <-parsed; err == nil && parseErr != nil {
		return fmt.Errorf("reading the output of restic %s: %w", args[0], parseErr)
	}

	return err
}

// List returns the backups that q selects, the oldest first.
func (r *Repository) List(ctx context.Context, q cluster.BackupQuery) ([]cluster.Backup, error) {
	if q.ID != "" {
		found, large, err := r.findInLargePlace(ctx, q.ID)
		if err != nil || large && (len(found) > 0 || q.Volume == "") {
			return found, err
		}
	}

	c, err := r.readCatalog(ctx, "--tag="+tagBackup, "--tag="+tagReceipt)
	if err != nil || q == (cluster.BackupQuery{}) {
		return c.backups, err
	}

	return slices.DeleteFunc(c.backups, func(b cluster.Backup) bool {
		return (q.ID == "" || !strings.HasPrefix(b.ID, q.ID)) && (q.Volume == "" || b.Volume != q.Volume)
	}), nil
}

// findInLargePlace returns the backups whose IDs have the prefix, if the place has too many snapshots to read them all.
// It reads no other snapshot, and so no receipt.
func (r *Repository) findInLargePlace(ctx context.Context, prefix string) (_ []cluster.Backup, large bool, _ error) {
	var ids []string
	count := 0
	err := r.stream(ctx, []string{"list", "--no-lock", "snapshots"}, func(out io.Reader) error {
		lines := bufio.NewScanner(out)
		for ; lines.Scan(); count++ {
			if strings.HasPrefix(lines.Text(), prefix) && len(ids) < largePlace {
				ids = append(ids, lines.Text())
			}
		}
		return lines.Err()
	})

	large = count > largePlace
	if err != nil || !large || len(ids) == 0 {
		return []cluster.Backup{}, large, err
	}

	c, err := r.readCatalog(ctx, ids...)
	for i, b := range c.backups {
		c.backups[i].Unchecked, c.backups[i].Incomplete = true, b.VolumeID == ""
	}

	return c.backups, true, err
}

func (r *Repository) writeReceipt(ctx context.Context, b cluster.Backup, settings any) error {
	text, err := json.Marshal(settings)
	if err != nil {
		return err
	}

	_, err = r.writeSnapshot(ctx, command{
		args: []string{
			"--host=" + b.VolumeID,
			fmt.Sprintf("--tag=%s,id=%s,of=%s,needs=%d", tagReceipt, b.VolumeID, shortID(b.ID), b.Needs),
			timeOption(b.At.Add(-time.Millisecond)), // restic's "latest" is never a receipt
			"--stdin", "--stdin-filename=" + receiptFileName,
		},
		stdin:    bytes.NewReader(text),
		lockWait: lockWait,
	})
	return err
}

// ReadSettings decodes the settings that were saved with a backup. An incomplete one has none, which is an error.
func (r *Repository) ReadSettings(ctx context.Context, id string, into any) error {
	return r.query(ctx, into, "dump", "--no-lock", "--tag=of="+shortID(id), "latest", "/"+receiptFileName)
}
