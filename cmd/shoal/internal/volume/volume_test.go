package volume

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster"
)

func TestRecoveryTakesOnlyAUsableCopy(t *testing.T) {
	v := &cluster.VolumeStatus{Lost: true, Copies: []cluster.CopyStatus{
		{Node: "down", At: time.Now(), Down: true},
		{Node: "newer", At: time.Now()},
		{Node: "older", At: time.Now()},
		{Node: "incomplete"},
	}}
	for from, want := range map[string]string{"": "newer", "older": "older", "down": "", "incomplete": "", "x": ""} {
		if got, err := chooseCopy(v, from); got.Node != want || (err != nil) != (want == "") {
			t.Errorf("--from %q: %q, %v", from, got.Node, err)
		}
	}
}

func TestOnlyYesConfirms(t *testing.T) {
	for input, want := range map[string]bool{"y\n": true, "YES\r\n": true, "\n": false, "": false, "yes?\n": false} {
		cli, err := command.NewDockerCli(
			command.WithCombinedStreams(io.Discard), command.WithInputStream(io.NopCloser(strings.NewReader(input))))
		if err != nil {
			t.Fatal(err)
		}
		if err := Confirm(t.Context(), cli, "Go on?"); (err == nil) != want {
			t.Errorf("%q: %v", input, err)
		}
	}
}

func TestAMoveThatDidNotCompleteFailsTheCommand(t *testing.T) {
	for want, last := range map[string]cluster.VolumeMove{
		"stays as it was on a (no room)": {ID: "mine", Err: "no room"},
		"no longer on record":            {ID: "another"},
	} {
		all := []cluster.VolumeStatus{{Home: "a", LastMove: &cluster.MoveStatus{VolumeMove: last}}}
		done, err := (&moveWatcher{id: "mine"}).report(t.Context(), all)
		if !done || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("done: %v, %v, want %q", done, err, want)
		}
	}
}

func TestRetiringStopsAtWhatIsLeftOfALostVolume(t *testing.T) {
	copies := []cluster.CopyStatus{{NodeID: "copy", At: time.Now()}, {NodeID: "incomplete"}}
	all := []cluster.VolumeStatus{
		{Ref: "db", Lost: true, Copies: copies},
		{Ref: "web", HomeID: "home", Copies: []cluster.CopyStatus{{NodeID: "spare", At: time.Now()}}},
	}
	for node, want := range map[string]string{
		"copy": "shoal volume recover db", "home": "shoal volume move web", "incomplete": "<nil>", "spare": "<nil>",
	} {
		if got := fmt.Sprint(checkHoldsNoData(all, node)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", node, got, want)
		}
	}
}

func TestRecoveringOneVolumeDoesNotSilentlyAgeAnother(t *testing.T) {
	fresh := cluster.CopyStatus{Node: "b", NodeID: "b", At: time.Now()}
	old := cluster.CopyStatus{Node: "c", NodeID: "c", At: fresh.At.Add(-23 * time.Hour)}
	lost := func(name, slot string, copies ...cluster.CopyStatus) cluster.VolumeStatus {
		v := cluster.VolumeStatus{Name: name, Ref: name, Lost: true}
		v.UsedBy, v.Copies = []string{slot}, copies
		return v
	}

	dump := lost("dump", "db.1", old)
	for _, tt := range []struct {
		other cluster.VolumeStatus
		want  string
	}{
		{lost("data", "db.1", fresh, old), "data would go back to its data on c (23 hours ago)"},
		{lost("data", "db.1", old), "<nil>"},
		{lost("data", "db.1", fresh), "<nil>"},
		{lost("data", "web.1", fresh, old), "<nil>"},
	} {
		got := fmt.Sprint(checkCompanions([]cluster.VolumeStatus{dump, tt.other}, &dump, old))
		if !strings.Contains(got, tt.want) {
			t.Errorf("with %+v: got %s, want %s", tt.other, got, tt.want)
		}
	}
}
