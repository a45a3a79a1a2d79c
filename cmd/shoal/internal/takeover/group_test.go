package takeover

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

func TestFormGroups(t *testing.T) {
	network := func(name string) link { return link{kind: linkNetwork, name: name} }
	volume := func(node string) link { return link{kind: linkVolume, name: "v", node: node} }
	writes := func(path string) link { return link{kind: linkBind, name: path} }
	reads := func(path string) link { return link{kind: linkBind, name: path, isReadOnly: true} }
	type links = [][]link // of the stacks a, b, c
	for name, tt := range map[string]struct {
		links links
		want  string
	}{
		"nothing shared":    {links{{network("x")}, {network("y")}}, "[a b]"},
		"a chain":           {links{{network("x")}, {network("y")}, {network("x"), network("y")}}, "[a, b and c]"},
		"kept apart":        {links{{network("monitor")}, {network("monitor")}}, "[a b]"},
		"a volume":          {links{{volume("")}, {volume("n1")}}, "[a and b]"},
		"two nodes' own":    {links{{volume("n2")}, {volume("n1")}}, "[a b]"},
		"writer and reader": {links{{writes("/srv")}, {reads("/srv")}}, "[a and b]"},
		"two readers":       {links{{reads("/srv")}, {reads("/srv")}}, "[a b]"},
		"a folder above":    {links{{writes("/srv")}, {writes("/srv/a")}, {writes("/srv2")}}, "[a and b c]"},
		"a backup":          {links{{reads("/srv")}, {writes("/srv/a")}}, "[a b]"},
		"the socket":        {links{{writes("/var/run/docker.sock")}, {writes("/var/run/docker.sock")}}, "[a b]"},
	} {
		var members []*member
		for i, l := range tt.links {
			stack := unit{unitStack, string(rune('a' + i))}
			members = append(members, &member{Name: stack.Name + "_1", Unit: stack},
				&member{Name: stack.Name + "_2", Unit: stack, links: l})
		}

		if got := fmt.Sprint(formGroups(members, []string{"monitor"})); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestPrintRemarks(t *testing.T) {
	var remarks fleet.Remarks
	remarks.Add(fleet.Refusal, "shop_job", "is a job that still runs: %s", strings.Repeat("and so on ", 6)+"and on")
	remarks.Add(fleet.Note, "db", "210MB, copied on b")

	var out strings.Builder
	(&takeover{out: &out}).printRemarks(remarks)
	const want = `  db        210MB, copied on b
  shop_job  REFUSED: is a job that still runs: and so on and so on and so on and
            so on and so on and so on and on
`
	if out.String() != want {
		t.Errorf("got:\n%swant:\n%s", &out, want)
	}
}

func TestCheckWeight(t *testing.T) {
	for _, tt := range []struct {
		weight           fleet.Weight
		yes, force, want bool
	}{
		{fleet.Note, true, false, true},
		{fleet.Loss, false, false, true},
		{fleet.Loss, true, false, false},
		{fleet.Loss, true, true, true},
		{fleet.Risk, false, false, false},
		{fleet.Risk, false, true, true},
		{fleet.Refusal, true, true, false},
	} {
		if err := checkWeight(tt.weight, tt.yes, tt.force); (err == nil) != tt.want {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestResumedWriterShowsNothingTwice(t *testing.T) {
	var out strings.Builder
	w := &resumedWriter{w: &out, shown: 2}
	for _, log := range [][]string{{"a", "bc"}, {"ab"}, {"a", "bcd", "e"}} {
		w.read = 0
		for _, piece := range log {
			fmt.Fprint(w, piece)
		}
	}

	if out.String() != "cde" {
		t.Errorf("got %q, want cde", &out)
	}
}
