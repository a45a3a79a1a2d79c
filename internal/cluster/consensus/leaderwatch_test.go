package consensus

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestSilence(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		leaderDies, stallAt, stall, delay time.Duration
		want                              []time.Duration // when the timer expires
		maxChecks                         int
	}{
		"live leader":         {leaderDies: time.Hour, maxChecks: 11},
		"dead leader":         {leaderDies: 1000 * ms, want: []time.Duration{2000 * ms}, maxChecks: 100},
		"dead before a check": {leaderDies: 1400 * ms, want: []time.Duration{2400 * ms}, maxChecks: 100},
		"a delay":             {leaderDies: 1000 * ms, delay: 30 * ms, want: []time.Duration{2030 * ms}, maxChecks: 100},
		"local stall":         {leaderDies: time.Hour, stallAt: 1000 * ms, stall: 3000 * ms, maxChecks: 11},
		"stall counts in part": {
			leaderDies: 1000 * ms, stallAt: 1600 * ms, stall: 300 * ms,
			want: []time.Duration{2200 * ms}, maxChecks: 100,
		},
	} {
		s := newSilenceTimer(time.Second)
		s.delay = test.delay
		var got []time.Duration
		var now time.Duration
		checks := 0
		for ; now < 5*time.Second; checks++ {
			elapsed := s.pause
			heard := min(now+elapsed, test.leaderDies).Truncate(200 * ms)
			if now < test.stallAt && now+elapsed >= test.stallAt { // heartbeats wait unread meanwhile
				elapsed += test.stall
			}

			now += elapsed
			if s.advance(time.Time{}.Add(heard), now-heard, elapsed) {
				got = append(got, now)
			}
		}

		if !slices.Equal(got, test.want) || checks > test.maxChecks {
			t.Errorf("%s: expired at %v, want %v; %d checks", name, got, test.want, checks)
		}
	}
}

func TestFollowersTimeOutOneAfterAnother(t *testing.T) {
	for _, want := range [][]time.Duration{{0}, {0, 60}, {0, 30, 60, 90}, {0, 20, 40, 60, 80, 100}} {
		group := raft.Configuration{Servers: []raft.Server{{ID: "leader"}, {ID: "joining", Suffrage: raft.Nonvoter}}}
		for i := range want {
			group.Servers = append(group.Servers, raft.Server{ID: raft.ServerID("mnopqr"[i : i+1])})
		}

		var got []time.Duration
		for _, s := range group.Servers[2:] {
			got = append(got, staggerElection(group, s.ID, "leader", 60))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%d followers: got delays of %v, want %v", len(want), got, want)
		}
	}
}
