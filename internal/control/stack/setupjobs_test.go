package stack_test

import (
	"strings"
	"testing"
)

func TestAPlanNamesTheSetupJobOfAReplacedServer(t *testing.T) {
	same, data := withVariable("A=1"), mounting("s_data")
	for name, c := range map[string]struct {
		before, after specOption
		server, job   int // their versions in the second deploy
		isNamed       bool
	}{
		"no volume":        {same, same, 2, 1, true},
		"another volume":   {data, mounting("s_new"), 1, 1, true},
		"the same volume":  {data, data, 2, 1, false},
		"the job runs":     {same, same, 2, 2, false},
		"the server stays": {same, withReplicas(2), 1, 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				needsStore := dependingOn("store")
				r.submit(part("store", 1, same, c.before), part("setup", 1, runningOnce, needsStore))
				r.end("s_setup.1", 0)

				out := r.planShowing("", part("store", c.server, same, c.after),
					part("setup", c.job, runningOnce, needsStore))
				notes := strings.Join(notesOf(out.Findings), "\n")
				if strings.Contains(notes, "'shoal compose -p s start setup'") != c.isNamed {
					t.Errorf("got the notes %q, want the job named: %t", notes, c.isNamed)
				}
			})
		})
	}
}
