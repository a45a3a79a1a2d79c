package crun

import (
	"slices"
	"testing"
)

func TestAdaptUpdateLeavesLiftsToTheCaller(t *testing.T) {
	for _, tc := range []struct {
		limits, want string
		lifted       []string
	}{
		{`{"cpu":{"quota":20000},"pids":{"limit":5}}`, `{"cpu":{"quota":20000},"pids":{"limit":5}}`, nil},
		{`{"cpu":{"quota":-1,"period":1000}}`, `{"cpu":{"period":1000}}`, []string{"cpu"}},
		{`{"pids":{"limit":-1}}`, `{"pids":{"limit":4194304}}`, []string{"pids"}},
	} {
		got, lifts, err := AdaptUpdate([]byte(tc.limits))
		var lifted []string
		for _, l := range lifts {
			lifted = append(lifted, l.Controller)
		}

		if err != nil || string(got) != tc.want || !slices.Equal(lifted, tc.lifted) {
			t.Errorf("%s: got %s, %v, %v; want %s, %v", tc.limits, got, lifted, err, tc.want, tc.lifted)
		}
	}
}
