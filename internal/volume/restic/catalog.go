package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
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
	// maxIDsPerCall keeps a command line within the kernel's limit.
	maxIDsPerCall = 10000
)

// shortID returns as much of a snapshot's ID as restic 0.14 reports after a backup.
func shortID(id string) string { return fmt.Sprintf("%.8s", id) }

// snapshot is an entry of `restic snapshots`.
type snapshot struct {
	ID       string
	Time     time.Time
	Hostname string
	Tags     []string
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
		Incomplete:  s.tag("id") == "" || !hasReceipt && slices.Contains(s.Tags, tagNeedsReceipt),
		Unconfirmed: strings.HasSuffix(s.Hostname, unconfirmedSuffix),
	}
	b.Epoch, _ = strconv.ParseUint(s.tag("epoch"), 10, 64) // 0 stands for unknown
	b.Size, _ = strconv.ParseInt(s.tag("size"), 10, 64)
	return b
}

// catalog holds a repository's backups and receipts.
type catalog struct {
	backups  []cluster.Backup  // the oldest first
	receipts map[string]string // their IDs, by the short ID of the backup
}

// readCatalog lists the snapshots that match any of the filters.
func (r *Repository) readCatalog(ctx context.Context, filters ...string) (catalog, error) {
	var all []snapshot
	if err := r.query(ctx, &all, append([]string{"snapshots", "--no-lock"}, filters...)...); err != nil {
		return catalog{}, err
	}

	c := catalog{backups: []cluster.Backup{}, receipts: map[string]string{}}
	for _, s := range all {
		if slices.Contains(s.Tags, tagReceipt) {
			c.receipts[s.tag("of")] = s.ID
		}
	}

	for _, s := range all {
		if slices.Contains(s.Tags, tagBackup) {
			c.backups = append(c.backups, s.asBackup(c.receipts[shortID(s.ID)] != ""))
		}
	}

	slices.SortStableFunc(c.backups, func(a, b cluster.Backup) int { return a.At.Compare(b.At) })
	return c, nil
}

func (r *Repository) writeReceipt(ctx context.Context, b cluster.Backup, settings any) error {
	text, err := json.Marshal(settings)
	if err != nil {
		return err
	}

	_, err = r.writeSnapshot(ctx, command{
		args: []string{
			"--host=" + b.VolumeID, fmt.Sprintf("--tag=%s,id=%s,of=%s", tagReceipt, b.VolumeID, shortID(b.ID)),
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

// settleReceipts prepares a prune. It takes a volume's incomplete backups out of its series, where they could displace
// whole ones, and forgets the receipts whose backups are gone.
func (r *Repository) settleReceipts(ctx context.Context, volumeID string) error {
	c, err := r.readCatalog(ctx, "--tag=id="+volumeID)
	if err != nil {
		return err
	}

	var incomplete []string
	for _, b := range c.backups {
		delete(c.receipts, shortID(b.ID))
		if b.Incomplete {
			incomplete = append(incomplete, b.ID)
		}
	}

	if err := r.runOn(ctx, incomplete, "tag", "--remove=id="+volumeID); err != nil {
		return err
	}
	return r.runOn(ctx, slices.Collect(maps.Values(c.receipts)), "forget")
}

// runOn runs a command on snapshots. Without any it does nothing, where restic would take all.
func (r *Repository) runOn(ctx context.Context, ids []string, args ...string) error {
	for some := range slices.Chunk(ids, maxIDsPerCall) {
		if err := r.run(ctx, command{args: slices.Concat(args, some)}); err != nil {
			return err
		}
	}
	return nil
}
