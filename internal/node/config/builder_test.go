package config

import (
	"encoding/json"
	"testing"

	"shoal.dev/shoal/internal/engine"
)

func TestBuildCap(t *testing.T) {
	for text, tc := range map[string]struct {
		want  engine.BuildCap
		warns bool
	}{
		`{}`:                                  {},
		`{"memory": "2GB", "cpus": 0.5}`:      {want: engine.BuildCap{Memory: 2 << 30, CPUs: 0.5}},
		`{"memory": 1073741824, "cpus": "1"}`: {want: engine.BuildCap{Memory: 1 << 30, CPUs: 1}},
		`{"memory": 512, "cpus": 1}`:          {want: engine.BuildCap{CPUs: 1}, warns: true},
		`{"cpus": "NaN"}`:                     {warns: true},
	} {
		c := Config{Builder: json.RawMessage(text)}
		if got, _ := c.BuildCap(); got != tc.want || len(c.Warnings()) > 0 != tc.warns {
			t.Errorf("%s: got %+v and %q, want %+v", text, got, c.Warnings(), tc)
		}
	}
}
