package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

func newStatusCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "status [OPTIONS]",
		Short: "Show what is backed up and what is at risk",
		Long: `List the cluster state, the swarm's images and each volume, with the time
since the last backup and the last restore test.

The exit code is 1 if an item has no backup outside the swarm, or if its
backup has failed or is overdue.

Shoal also tries to delete a probe object from each repository on a REST
server. The exit code is 1 if an append-only repository does not refuse that.

For a repository on S3, Shoal asks the provider about versioning and object
lock. Object lock counts only if the swarm's key cannot remove old versions.
The exit code is 1 if the provider no longer confirms a protection that it had,
or if a lifecycle rule expires or archives files that the backups need.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s shoalapi.BackupStatus
			ctx, path := cmd.Context(), shoalapi.PathBackupStatus+"?probe=1"
			body, err := daemon.GetJSON(ctx, dockerCLI, path, &s)
			if err != nil {
				return err
			}

			printText := func(w io.Writer) {
				printParts(w, s.Parts)
				printProbes(w, s.Probes)
				printBuckets(w, s.Buckets)
			}
			if err := daemon.Print(dockerCLI, format, body, printText, s.Parts...); err != nil {
				return err
			}
			return checkRisks(s)
		},
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

// checkRisks returns an error that says what is at risk, if anything is.
func checkRisks(s shoalapi.BackupStatus) error {
	var lines []string
	if s.Summary != "" {
		lines = append([]string{progress.Wrap("Today, "+s.Summary+".", "")}, s.Advice...)
	}

	for _, p := range s.Probes {
		if p.AppendOnly && !p.Refused {
			lines = append(lines, progress.Wrap("Backup repository "+p.Place+" should be append-only. "+
				"Check that its server runs, and has the option --append-only.", ""))
		}
	}

	for _, b := range s.Buckets {
		if b.Danger != "" {
			danger := "Backup repository " + b.Place + " is going to lose its backups, because " + b.Danger + "."
			lines = append(lines, progress.Wrap(daemon.Printable(danger), ""))
		}

		for _, kind := range b.Ended {
			loss := fmt.Sprintf("Backup repository %s had %s, which its provider no longer confirms. "+
				"Fix the cause, or accept that:", b.Place, kind)
			lines = append(lines, progress.Wrap(loss, ""), "  shoal backup update --accept-unprotected "+b.Place)
		}
	}

	if len(lines) == 0 {
		return nil
	}
	return errors.New(strings.Join(lines, "\n"))
}

func printProbes(w io.Writer, probes []shoalapi.DeletionProbe) {
	for _, p := range probes {
		result := "is not append-only: the swarm can delete or overwrite a probe object."
		switch {
		case p.Err != "":
			result = "could not be probed: " + daemon.Printable(p.Err)
		case p.Refused:
			result = "is append-only: deleting a probe object was refused."
		}

		fmt.Fprintf(w, "\n%s\n", progress.Wrap(p.Place+" "+result, "  "))
		if p.Refused && !p.AppendOnly {
			fmt.Fprintln(w, "To stop the nodes from pruning it: shoal backup update --append-only", p.Place)
		}
	}
}

func printBuckets(w io.Writer, buckets []shoalapi.BucketProbe) {
	printSetting := func(name string, s shoalapi.BucketSetting) {
		line := fmt.Sprintf("%-12s %s", name+":", s.State)
		if s.Detail != "" {
			line += " (" + s.Detail + ")"
		}
		fmt.Fprintln(w, progress.Wrap("  "+line, "    "))
	}

	for _, b := range buckets {
		fmt.Fprintf(w, "\nThe bucket of %s, according to its provider:\n", b.Place)
		printSetting("Versioning", b.Versioning)
		printSetting("Object lock", b.ObjectLock)

		switch {
		case b.ObjectLock.State == shoalapi.BucketOn:
		case b.Versioning.State == shoalapi.BucketOn:
			fmt.Fprintln(w, "Check that the swarm's key cannot delete versions. Guide: shoal docs backups")
		default:
			fmt.Fprintln(w, "The swarm's key may be able to destroy the backups. Guide: shoal docs backups")
		}
		printWarnings(w, b.Warnings)
	}
}

func printWarnings(w io.Writer, warnings []string) {
	for _, warning := range warnings {
		fmt.Fprintln(w, progress.Wrap("WARNING: "+daemon.Printable(warning), "  "))
	}
}

func printParts(w io.Writer, parts []shoalapi.BackupPart) {
	age := func(at time.Time) string {
		if at.IsZero() {
			return "-"
		}
		return timespec.Approximate(time.Since(at)) + " ago"
	}

	t := daemon.NewTable(w, 6, "PART", "PLACE", "LAST BACKUP", "TESTED", "STATE")
	for _, p := range parts {
		if p.Warning != "" {
			p.Note = cmp.Or(p.Note, "near its limit")
		}
		if p.Name != "" && p.Risk != "" && p.Note != "" { // a repository's risk must not hide what a backup lacks
			p.Risk += "; " + p.Note
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", daemon.Printable(strings.TrimSpace(p.Kind+" "+p.Name)),
			cmp.Or(p.Place, "-"), age(p.SavedAt), age(p.TestedAt), daemon.Printable(cmp.Or(p.Risk, p.Note, "ok")))
	}
	_ = t.Flush() // w is a buffer

	for _, p := range parts {
		if p.Warning != "" {
			warning := fmt.Sprintf("WARNING: volume %s is outgrowing its backup method. %s.", p.Name, p.Warning)
			fmt.Fprintf(w, "\n%s\n", progress.Wrap(warning, "  "))
		}
	}
}

// PointToBackups returns a paragraph on what the backups lack, or "".
func PointToBackups(ctx context.Context, dockerCLI command.Cli) string {
	var s shoalapi.BackupStatus
	_, err := daemon.GetJSON(ctx, dockerCLI, shoalapi.PathBackupStatus, &s)
	if err != nil || s.Summary == "" {
		return ""
	}
	return fmt.Sprintf("\n%s\nSee: shoal backup status\n", progress.Wrap("Today, "+s.Summary+".", ""))
}

// WarnOfOutdatedBackups names the volumes that a disaster would take back to the data that a restore has replaced.
func WarnOfOutdatedBackups(ctx context.Context, dockerCLI command.Cli) {
	var s shoalapi.BackupStatus
	if _, err := daemon.GetJSON(ctx, dockerCLI, shoalapi.PathBackupStatus, &s); err != nil {
		return // the restore has succeeded, and not every role may see the backups
	}

	for _, p := range s.Parts {
		if strings.HasPrefix(p.Risk, shoalapi.RiskOutdatedBackup) {
			progress.PrintAdvice(dockerCLI.Err(), daemon.Printable("WARNING: volume "+p.Name+": "+p.Risk))
		}
	}
}
