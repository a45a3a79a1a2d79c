package upload

import (
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/filelist"
)

func TestTwoHistoriesOfAFolderAreNotMixed(t *testing.T) {
	// The project is mounted whole. edited and gone are this computer's changes, and written are a container's.
	for name, c := range map[string]struct{ files, edited, gone, written, want string }{
		"a rewritten log":      {"+app cache/d/index", "cache/d/index", "cache/d/log", "cache/d/log", "cache"},
		"beside a .gitkeep":    {"+d/.gitkeep d/index.db", "d/index.db", "d/1.log", "d/1.log", "d"},
		"one file of two":      {"+app cache/a cache/d/b", "cache/a cache/d/b", "", "cache/a", "cache"},
		"the only file":        {"+app cache/a cache/b", "app cache/a", "", "cache/a cache/b", "cache/a"},
		"a new clone":          {"+app", "app", "cache/log a.db", "cache/log a.db", ""},
		"a new build":          {"+app cache/new", "cache/new", "cache/old a.db", "a.db", ""},
		"a log beside code":    {"+d/app d/new d/a.log", "d/app d/new", "d/b.log", "d/a.log d/b.log", ""},
		"without Git":          {"d/conf d/a.db", "d/conf", "", "d/a.db", ""},
		"the project's folder": {"a.db app", "a.db app", "", "a.db", "a.db"},
	} {
		t.Run(name, func(t *testing.T) {
			s := stackOf(writeProject(t, strings.Fields(c.files)...), ".")
			s.SendsIgnored = new(true)
			_, folders := Plan(t.Context(), s)
			f := folders[0]
			d := (&Sender{Stack: s}).newDelivery(f)

			base := filelist.Base{}
			for _, e := range d.Entries {
				base[e.Path] = filelist.Known{Entry: e}
			}
			for name := range strings.FieldsSeq(c.edited + " " + c.gone) {
				base[name] = filelist.Known{Content: "fold", IsTracked: base[name].IsTracked}
			}

			changes, missing := d.compare(f, base, s.newIgnoreRules(f))
			present := make([]filelist.Present, len(changes))
			for i, change := range changes {
				present[i].Content = change.From.Content
				if slices.Contains(strings.Fields(c.written), change.To.Path) {
					present[i].Content = "ftheirs"
				}
			}

			var units []string
			for _, conflict := range f.listConflicts(filelist.Plan(changes, present, false), missing) {
				units = append(units, conflict.Unit)
			}
			if got := strings.Join(units, " "); got != c.want {
				t.Errorf("got conflicts in %q, want %q", got, c.want)
			}

			var sent []string
			for _, change := range d.Compare(base, ".") {
				sent = append(sent, change.To.Path)
			}
			if got := strings.Join(sent, " "); got != c.edited {
				t.Errorf("the node would change %q, want %q", got, c.edited)
			}
		})
	}
}
