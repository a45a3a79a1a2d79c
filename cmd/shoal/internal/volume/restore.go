package volume

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

type restoreOptions struct {
	at, id      string
	from, to    string
	yes, detach bool
}

func newRestoreCommand(dockerCLI command.Cli) *cobra.Command {
	var o restoreOptions
	cmd := &cobra.Command{
		Use:   "restore [OPTIONS] VOLUME",
		Short: "Replace a volume's data with a backup",
		Long: `Replace a volume's data with a backup, by default the newest backup. Shoal
fetches and verifies the backup, restarts the volume's tasks, and waits until
they run. The replaced data stays on the node as VOLUME@NUMBER until you
remove it.

If the volume does not exist in the swarm, Shoal creates it on the node that
you name with --to. With --id you can choose any volume name, so you can
inspect a backup without stopping anything.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, name := range []string{"at", "id"} { // a script's unset variable must not choose the newest
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
					return fmt.Errorf("--%s is empty", name)
				}
			}
			return runRestore(cmd.Context(), dockerCLI, args[0], o)
		},
	}

	f := cmd.Flags()
	f.StringVar(&o.at, "at", "",
		"Restore the last backup up to the end of this local `time`: 2026-12-17, or '2026-12-17 14:30[:00]'")
	f.StringVar(&o.id, "id", "", `Restore the backup with this ID, as listed by "shoal backup ls PLACE"`)
	f.StringVar(&o.from, "from", "",
		"Backup `repository` (default: the volume's repository, or the swarm's only repository)")
	f.StringVar(&o.to, "to", "", "The `node` on which to restore a new or lost volume")
	f.BoolVarP(&o.yes, "yes", "y", false, "Do not ask for confirmation")
	f.BoolVarP(&o.detach, "detach", "d", false, detachUsage)
	cmd.MarkFlagsMutuallyExclusive("at", "id")
	return cmd
}

func runRestore(ctx context.Context, dockerCLI command.Cli, ref string, o restoreOptions) error {
	v, err := fetchVolume(ctx, dockerCLI, ref)
	isNew := errdefs.IsNotFound(err)
	switch {
	case isNew && strings.Contains(ref, "@"):
		return fmt.Errorf("%q names data that was set aside, which has no backups.\n"+
			"To put that data back, see: shoal docs undo-a-release", ref)
	case isNew && o.to == "":
		return fmt.Errorf("the swarm knows no volume %q: to create it from a backup, add --to NODE", ref)
	case isNew:
		v = &cluster.VolumeStatus{Name: ref}
	case err != nil:
		return err
	}

	place, err := fetchPlace(ctx, dockerCLI, cmp.Or(o.from, v.Settings.Backup.Place))
	if err != nil {
		return err
	}

	b, err := findBackup(ctx, dockerCLI, place.Name, v, o)
	if err != nil {
		return err
	}

	fmt.Fprintf(dockerCLI.Out(), "Backup %.8s has %s as of %s (%s).\n",
		b.ID, daemon.Printable(b.Volume), b.At.Local().Format(time.DateTime), FormatAge(b.At, time.Now()))
	if b.Incomplete {
		fmt.Fprintln(dockerCLI.Err(), "WARNING: it is incomplete, so files may be missing")
	}
	if b.Unchecked {
		fmt.Fprintln(dockerCLI.Err(), describeUnchecked(b, v, place.Name))
	}
	if v.Settings.Backup.Place == "" {
		fmt.Fprintln(dockerCLI.Err(), "New backups need the label shoal.backup, or shoal volume update --backup.")
	}

	if len(v.UsedBy) == 0 && b.VolumeID != v.ID {
		warnOfSourceMismatch(ctx, dockerCLI, b)
	}
	warnOfMismatch(ctx, dockerCLI, v, b)
	if earlier, found := v.EarlierPasswords.Find(b.At); found {
		warning := "WARNING: " + earlier.Describe("the backup") + ".\n" + adviseOnPassword(ctx, dockerCLI, earlier, b)
		progress.PrintAdvice(dockerCLI.Err(), daemon.PrintableLines(warning))
	}

	if !o.yes && !isNew {
		if err := Confirm(ctx, dockerCLI, restoreQuestion(v)); err != nil {
			return err
		}
	}

	err = runMove(ctx, dockerCLI, shoalapi.PathVolumeRestore, cluster.VolumeRequest{
		Volume: ref,
		Node:   cmp.Or(o.to, v.HomeID),
		Backup: b.Ref(place.Name),
		New:    isNew,
	}, o.detach)
	if err != nil || o.detach || isNew {
		return err
	}

	all, err := fetchVolumes(ctx, dockerCLI, "")
	if err != nil {
		return err
	}
	if err := checkNoOtherLost(v, all); err != nil {
		return err
	}
	if err := awaitTasks(ctx, dockerCLI, v.ID); err != nil {
		return err
	}

	WarnOfOutdatedBackups(ctx, dockerCLI)
	return nil
}

// checkNoOtherLost returns an error if the tasks of a restored volume still wait for another.
func checkNoOtherLost(v *cluster.VolumeStatus, all []cluster.VolumeStatus) error {
	usesV := func(slot string) bool { return slices.Contains(v.UsedBy, slot) }
	for _, other := range all {
		for _, p := range other.Problems {
			if p.Kind == cluster.VolumeLost && other.ID != v.ID && slices.ContainsFunc(other.UsedBy, usesV) {
				return fmt.Errorf("the data is in place, but its tasks still wait: %s", daemon.Printable(p.Text))
			}
		}
	}
	return nil
}

// describeUnchecked returns a caveat for a backup that was chosen without listing its large place.
func describeUnchecked(b cluster.Backup, v *cluster.VolumeStatus, place string) string {
	if isRecorded(b, v) {
		return "It is the volume's last on record. For others: shoal backup ls " + place
	}
	return "To see whether it is complete: shoal backup ls " + place
}

// isRecorded reports whether b is the latest backup that the volume's home has reported.
func isRecorded(b cluster.Backup, v *cluster.VolumeStatus) bool {
	return v.Backup.ID != "" && strings.HasPrefix(b.ID, v.Backup.ID)
}

// withoutMisdated drops those of the volume's backups that only a wrong clock makes newer than the one on record. Truly
// newer ones are those that the home has made without a manager, or since the swarm's records were saved.
func withoutMisdated(all []cluster.Backup, v *cluster.VolumeStatus, now time.Time) []cluster.Backup {
	if !slices.ContainsFunc(all, func(b cluster.Backup) bool { return isRecorded(b, v) }) {
		return all
	}

	return slices.DeleteFunc(all, func(b cluster.Backup) bool {
		newer := b.At.After(v.Backup.Saved.At) && b.At.Before(now.Add(time.Hour))
		return b.VolumeID == v.ID && !isRecorded(b, v) && !newer
	})
}

func restoreQuestion(v *cluster.VolumeStatus) string {
	switch {
	case v.Lost && len(v.Copies) > 0:
		return "The volume's replicas will be overwritten.\n" + recoveryQuestion(v)
	case v.Lost:
		return recoveryQuestion(v)
	}
	return fmt.Sprintf("Tasks restart with it. %s keeps the present data as %s@%d.\nGo on?", v.Home, v.Name, v.Epoch)
}

func findBackup(
	ctx context.Context,
	dockerCLI command.Cli,
	place string,
	v *cluster.VolumeStatus,
	o restoreOptions,
) (none cluster.Backup, err error) {
	end, err := ParseEnd(o.at, time.Local)
	if err != nil {
		return none, err
	}
	WarnIfAhead(dockerCLI.Err(), end)

	known, err := fetchVolumes(ctx, dockerCLI, "")
	if err != nil {
		return none, err
	}

	query, mayUseRecord := url.Values{"volume": {v.Name}}, o.at == "" && v.Backup.Place == place
	switch group := listSavedTogether(v.ID, known); {
	case o.id != "":
		query = url.Values{"id": {strings.ToLower(o.id)}}
	case len(group) > 1:
		end, err = chooseSetEnd(ctx, dockerCLI, place, group, end)
		if err == nil {
			break
		}
		if !mayUseRecord || v.Backup.ID == "" || ctx.Err() != nil {
			return none, err
		}

		// A large repository may take too long to list, whereas one backup is quickly found by its ID.
		fmt.Fprintf(dockerCLI.Err(), "WARNING: cannot compare the backups of the task's volumes: %s\n"+
			"If they are of different moments, a database that spans them may not start. To choose one, use --id.\n",
			daemon.Printable(err.Error()))
		fallthrough
	case mayUseRecord:
		query.Set("id", v.Backup.ID)
	}

	all, err := fetchBackups(ctx, dockerCLI, place, query)
	if err != nil {
		return none, err
	}

	if o.id == "" && end.IsZero() {
		all = withoutMisdated(all, v, time.Now())
	}

	found, wanted := latestBackups(all, v, known, end), "of "+v.Name
	if o.id != "" {
		differs := func(b cluster.Backup) bool { return !strings.HasPrefix(b.ID, strings.ToLower(o.id)) }
		found, wanted = slices.DeleteFunc(all, differs), o.id
	} else if o.at != "" {
		wanted += " up to " + o.at
	}

	switch len(found) {
	case 0:
		return none, fmt.Errorf("%[1]s has no backup %[2]s: see shoal backup ls %[1]s", place, wanted)
	case 1:
		return found[0], nil
	}

	var table strings.Builder
	printBackups(&table, found)
	return none, fmt.Errorf("backups of more than one volume may be meant; choose one with --id:\n%s",
		strings.TrimSpace(table.String()))
}

// latestBackups returns the last backup before end, which may be zero, of v and of each volume of its name that the
// swarm does not know. After a disaster, v's own backups may be those of an empty volume.
func latestBackups(
	all []cluster.Backup,
	v *cluster.VolumeStatus,
	known []cluster.VolumeStatus,
	end time.Time,
) []cluster.Backup {
	latest := map[string]cluster.Backup{}
	for _, b := range all {
		fits := b.Volume == v.Name && !b.Incomplete && (end.IsZero() || b.At.Before(end))

		// A home that was cut off goes on backing up old data. But epochs also go back when the swarm is restored.
		if fits && (!b.Unconfirmed || b.Epoch >= latest[b.VolumeID].Epoch) {
			latest[b.VolumeID] = b
		}
	}

	for _, other := range known {
		if other.ID != v.ID {
			delete(latest, other.ID)
		}
	}

	return slices.SortedFunc(maps.Values(latest), func(a, b cluster.Backup) int { return a.At.Compare(b.At) })
}

// ParseEnd returns the end of the day, minute or second that text names, or zero for an empty text. The day may be
// "today" or "yesterday".
func ParseEnd(text string, zone *time.Location) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	today := time.Now().In(zone)
	days := strings.NewReplacer(
		"TODAY", today.Format(time.DateOnly),
		"YESTERDAY", today.AddDate(0, 0, -1).Format(time.DateOnly),
	)

	normal := days.Replace(strings.ToUpper(strings.Join(strings.Fields(text), "T")))
	if day, err := time.ParseInLocation("2006-1-2", normal, zone); err == nil {
		return day.AddDate(0, 0, 1), nil
	}

	units := map[string]time.Duration{"2006-1-2T15:04": time.Minute, "2006-1-2T15:04:05": time.Second}
	for layout, unit := range units {
		for _, offset := range []string{"", "Z07:00"} {
			if t, err := time.ParseInLocation(layout+offset, normal, zone); err == nil {
				return t.Truncate(unit).Add(unit), nil
			}
		}
	}

	return time.Time{}, fmt.Errorf("invalid --at %q: write 2026-12-17, '2026-12-17 14:30',\n"+
		"'today 14:30', 'yesterday 14:30' or 2026-12-17T14:30Z", text)
}

// WarnIfAhead warns if a result of [ParseEnd] excludes no backup, as after a slip between today and yesterday.
func WarnIfAhead(w io.Writer, end time.Time) {
	if time.Until(end) > time.Minute { // the current minute is no mistake
		fmt.Fprintln(w, "WARNING: --at ends in the future, so it selects the newest backups.")
	}
}

// adviseOnPassword returns how to repair failing logins after the restore of a backup. A stack restore cannot use a
// backup that is older than the swarm, since it reads only this swarm's cluster state.
func adviseOnPassword(ctx context.Context, c command.Cli, earlier cluster.EarlierPassword, b cluster.Backup) string {
	found, err := c.Client().SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil || !b.At.Before(found.Swarm.CreatedAt) {
		return earlier.Advise(b.At)
	}
	return "If they do, set the present password in the database. The backup is from another swarm. " +
		"To restore that swarm with its passwords, see: shoal docs backups#disaster-recovery"
}
