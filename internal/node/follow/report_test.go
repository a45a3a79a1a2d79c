package follow

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node/follow/commitstatus"
	"shoal.dev/shoal/lab/gitserver"
)

func (w *world) postStatus(ctx context.Context, s commitstatus.Status) error {
	s.Spec.URL, s.Token = "https://git.test/acme/shop", w.host.Token
	s.Commit = strings.ReplaceAll(s.Commit, "/", "")
	return commitstatus.PostThrough(ctx, w.host, s)
}

func (w *world) followWithReports(commit string) {
	w.answer(shoalapi.GitHead{Commit: commit})
	w.write(store.Create(&cluster.Follow{ID: "shop", Spec: cluster.FollowSpec{URL: "shop", Report: cluster.GitHub}}))
}

// wantStatus checks what the Git host shows for a commit: its last state and address.
func (w *world) wantStatus(commit, want string) {
	w.t.Helper()
	got := ""
	statuses, _ := w.host.Received()
	for _, s := range statuses {
		if s.Commit == commit {
			got = strings.TrimSpace(s.State + " " + s.TargetURL)
		}
	}
	if got != want {
		w.t.Errorf("commit %s: got %q, want %q", commit, got, want)
	}
}

func TestEachCommitEndsWithAStatus(t *testing.T) {
	inWorld(t, func(w *world) {
		w.followWithReports("slow/1")
		w.pass(deployTime)
		w.wantStatus("slow1", "pending")

		for _, commit := range []string{"a/2", "a/3", "bad/4"} {
			w.push(commit)
			w.pass(deployTime)
		}
		w.wantStatus("slow1", "error")
		w.wantStatus("a2", "success https://shop.test")
		w.wantStatus("a3", "success https://shop.test")
		w.wantStatus("bad4", "failure")
	})
}

func TestAHostThatHangsDelaysNoDeployAndHearsFromTheNextLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.host.SetFault(gitserver.Hang)
		w.followWithReports("a/1")
		w.pass(buildTime + rolloutTime)
		w.want("a/1", cluster.FollowDeployed, "", 1)
		if got := w.record().Status.ReportError; !strings.Contains(got, "has not answered") {
			w.t.Errorf("got the error %q, want a timeout", got)
		}

		w.stop()
		w.host.SetFault(nil)
		w.lead()
		w.pass(time.Hour)
		w.wantStatus("a1", "success https://shop.test")
		if statuses, _ := w.host.Received(); len(statuses) != 1 || w.record().Status.ReportError != "" {
			w.t.Errorf("got %+v and %q, want one status and no error", statuses, w.record().Status.ReportError)
		}
	})
}

func TestABusyHostIsLeftAloneAndGivenUpAfterADay(t *testing.T) {
	inWorld(t, func(w *world) {
		w.host.SetFault(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "18000")
			w.WriteHeader(http.StatusTooManyRequests)
		})
		w.followWithReports("a/1")
		w.pass(2 * postPatience)
		if _, requests := w.host.Received(); requests != 6 {
			w.t.Errorf("got %d requests, want 6: one every five hours, up to the 25th hour", requests)
		}
	})
}
