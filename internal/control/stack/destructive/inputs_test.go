package destructive

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestALocalCopysAdditionsAreALoss(t *testing.T) {
	entry := func(path string, names ...string) *cluster.Inputs {
		return &cluster.Inputs{EnvFiles: []cluster.InputFile{{Path: path, IsForServices: true, Names: names}}}
	}
	placeholder := func(path string, source cluster.InputSource) *cluster.Inputs {
		return &cluster.Inputs{
			Variables: []cluster.InputVariable{{Name: "DEBUG", Source: source, HasDefault: true}},
			EnvFiles:  []cluster.InputFile{{Path: path}},
		}
	}
	clean, unset := entry(".env", "PW"), placeholder(".env", cluster.InputUnset)

	for _, c := range []struct {
		name          string
		before, after *cluster.Inputs
		isFromGit     bool
		want          string
	}{
		{"an entry", clean, entry(".env", "DEBUG", "PW"), false, "inputs"},
		{"a placeholder", unset, placeholder(".env", cluster.InputFromFile), false, "inputs"},
		{"the same names", clean, clean, false, ""},
		{"as in the last deploy", entry(".env", "DEBUG", "PW"), entry(".env", "DEBUG", "PW"), false, ""},
		{"an unknown last deploy", nil, entry(".env", "DEBUG", "PW"), false, ""},
		{"a file that is not stored", clean, entry("other.env", "DEBUG"), false, ""},
		{"a commit", clean, entry(".env", "DEBUG", "PW"), true, ""},
		{"--env-file", unset, placeholder("given.env", cluster.InputFromFile), false, ""},
		{"the shell", unset, placeholder(".env", cluster.InputFromShell), false, ""},
	} {
		before, after := stackOf("s_web"), stackOf("s_web")
		before.Inputs, after.Inputs, after.IsFromGit = c.before, c.after, c.isFromGit
		after.Stored = []cluster.Variable{{VariableID: cluster.VariableID{File: ".env", Name: "PW"}}}
		if got := summarize(before, after); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
