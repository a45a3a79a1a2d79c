package stack

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestHistoryIsOneList(t *testing.T) {
	now := time.Date(2030, 1, 2, 14, 10, 0, 0, time.UTC)
	ago := func(minutes time.Duration) time.Time { return now.Add(-minutes * time.Minute) }

	var stack shoalapi.Stack
	addRevision := func(at time.Time, wasLive bool, summary string) {
		o := cluster.Outcome{Number: len(stack.Revisions) + 1, State: cluster.RevisionSuperseded, WasLive: wasLive}
		stack.Revisions = append(stack.Revisions, shoalapi.StackRevision{Outcome: o, CreatedAt: at, Services: 2})
		stack.Timeline = append(stack.Timeline,
			shoalapi.TimelineEntry{Kind: shoalapi.TimelineRevision, Revision: o.Number, Summary: summary})
	}
	addData := func(kind shoalapi.TimelineKind, name string, at time.Time, summary string) *shoalapi.TimelineEntry {
		stack.Timeline = append(stack.Timeline, shoalapi.TimelineEntry{Kind: kind, Name: name, At: at})
		e := &stack.Timeline[len(stack.Timeline)-1]
		e.Summary = summary
		return e
	}

	addRevision(ago(1500), true, "")
	addData(shoalapi.TimelineBackup, "backup-20300101-230000", ago(910), "newest backup in vault")
	addData(shoalapi.TimelineDeletedCheckpoint, "checkpoint-aaaaa", ago(30), "gone for s_db").Reason = "the disk was full"
	addRevision(ago(30), false, "")

	checkpoint := addData(shoalapi.TimelineCheckpoint, "checkpoint-bbbbb", ago(20), "data of revision 1")
	checkpoint.Volumes, checkpoint.EndsAt = []shoalapi.RestoredVolume{{Size: 48e6}}, ago(-300)
	checkpoint.IsChosen = true
	addRevision(ago(20), true, "")

	aside := addData(shoalapi.TimelineSetAside, "s_db@1", ago(5), "data of revision 3, set aside by a restore")
	aside.Volumes = []shoalapi.RestoredVolume{{Name: "s_db@1", Size: 1e6}, {Name: "s_uploads@1", Size: 2e6}}
	addRevision(ago(5), true, "rollback to 1 with data")
	addRevision(ago(3), false, "rollback to 3 with data")

	var out strings.Builder
	if err := printTimeline(&out, stack, now); err != nil {
		t.Fatal(err)
	}
	printWaysBack(&out, "s", stack)

	want := `REVISION   CREATED          SERVICES   FILES
5          3 minutes ago    2          0   (did not go live)
           (rollback to 3 with data)
4          5 minutes ago    2          0   (rollback to 1 with data)
  s_db@1 at 14:05:00: data of revision 3, set aside by a restore (3MB), with
    s_uploads@1
3          20 minutes ago   2          0
  checkpoint-bbbbb at 13:50:00: data of revision 1 (48MB), expires in 5 hours
2          30 minutes ago   2          0   (did not go live)
  checkpoint-aaaaa at 13:40:00: gone for s_db: the disk was full
  backup-20300101-230000 at 2030-01-01 23:00:00: newest backup in vault
1          25 hours ago     2          0

To go back one step, to checkpoint-bbbbb:
  shoal stack rollback --with-data s
To restore an indented entry, with its code if Shoal still has that:
  shoal stack rollback --with-data --to NAME s
To restore an earlier backup:
  shoal stack restore --at TIME s
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}
