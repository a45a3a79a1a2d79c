package amend

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/containerd/errdefs"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// explainDisk adds the whole data directory to `system df`, whose table lacks logs and Shoal's own data.
func (c *Cli) explainDisk(df *cobra.Command) {
	run := df.RunE
	df.RunE = func(cmd *cobra.Command, args []string) error {
		// Docker's table can fail on a full disk, where the report matters most.
		tableErr := run(cmd, args)
		if cmd.Flags().Changed("format") {
			return tableErr
		}

		var report shoalapi.DiskReport
		_, err := daemon.GetJSON(cmd.Context(), c, shoalapi.PathDisk, &report)
		switch {
		case errdefs.IsNotFound(err), errdefs.IsNotImplemented(err): // the daemon is Docker's
			return tableErr
		case err != nil:
			return cmp.Or(tableErr, err)
		}
		return errors.Join(tableErr, printDiskReport(c.Out(), &report))
	}
}

func printDiskReport(out io.Writer, r *shoalapi.DiskReport) error {
	w := daemon.NewTable(out, 0)
	fmt.Fprintf(w, "\nData directory %s:\n\nCATEGORY\tSIZE\tLIMIT\tINODES\n", text.Printable(r.DataRoot))

	var size, inodes int64
	for _, c := range r.Categories {
		limit := "-"
		if c.Limit > 0 {
			limit = text.Size(c.Limit)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\n", text.Printable(c.Title), text.Size(c.Size), limit, c.Inodes)
		size, inodes = size+c.Size, inodes+c.Inodes
	}
	fmt.Fprintf(w, "Total\t%s\t-\t%d\n", text.Size(size), inodes)

	fmt.Fprint(w, "\nSTACK\tVOLUMES\tIMAGES\tCONTAINERS\tLOGS\tTOTAL\tINODES\n")
	for _, s := range r.Stacks {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%d\n", cmp.Or(text.Printable(s.Stack), "(shared or none)"),
			text.Size(s.Volumes), text.Size(s.Images), text.Size(s.Containers), text.Size(s.Logs), text.Size(s.Total),
			s.Inodes)
	}

	fmt.Fprintf(w, "\nDisk:\t%s of %s used, with %s outside the data directory\n",
		text.Size(r.Used), text.Size(r.Used+r.Free), text.Size(max(r.Used-size, 0)))
	if r.UsedInodes > 0 {
		fmt.Fprintf(w, "Inodes:\t%d of %d used\n", r.UsedInodes, r.UsedInodes+r.FreeInodes)
	}

	fmt.Fprintf(w, "Left:\t%s\n", describeRoom(r))
	return w.Flush()
}

// describeRoom says how much more the node can store.
func describeRoom(r *shoalapi.DiskReport) string {
	if r.LacksInodes {
		return "no inodes: the disk has too many files; see INODES above"
	}

	room := text.Size(r.Room) + " below the disk-full threshold"
	if r.NextBackup > 0 {
		room += "; the next backup needs " + text.Size(r.NextBackup)
	}
	return room
}
