package follow

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/lab/gitserver"
)

// The times that the children of a [world] take.
const (
	buildTime   = 10 * time.Second
	rolloutTime = 20 * time.Second
	deployTime  = buildTime + rolloutTime + hookInterval
)

// world is a leader whose children are fakes. A commit is named "STACK/N": those with one first part describe one
// stack. "bad" does not converge, "invalid" does not load, "crash" ends the child, and "lost" loses its builder.
// "slow" is rolled out for a day, and "needy" does not load without the stored value hunter2.
type world struct {
	t        *testing.T
	store    *store.Store
	follower *Follower
	stop     func()

	mu       sync.Mutex
	heads    map[string]shoalapi.GitHead // by URL
	fetching string                      // the error of each fetch
	counts   map[string]int              // of what children have done
	person   roles.Person                // of the last request
	api      http.Handler                // of the last deploy
	allowed  []string                    // to the last deploy

	host *gitserver.StatusAPI
	logs *Logs
}

func inWorld(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, store: store.New(), heads: map[string]shoalapi.GitHead{}, counts: map[string]int{}}
		store.NewLocal(w.store)
		w.host = &gitserver.StatusAPI{Token: "token"}
		w.logs = w.newLogs(nil)
		w.lead()
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) lead() {
	api := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		w.person, _ = roles.PersonFrom(r.Context())
	})
	w.follower = New(Config{
		Store:      w.store,
		API:        api,
		RunChild:   w.runChild,
		PostStatus: w.postStatus,
		Logs:       w.logs,
		Log:        slog.New(slog.DiscardHandler),
	})

	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.follower.Run(ctx) })
	w.stop = func() {
		cancel()
		running.Wait()
	}
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) runChild(ctx context.Context, c child.Call) error {
	var heads map[string]shoalapi.GitHead
	var fetching string
	w.locked(func() { heads, fetching = maps.Clone(w.heads), w.fetching })
	count := func(what string) { w.locked(func() { w.counts[what]++ }) }

	if c.Job.Deploy == nil {
		count("lookers")
		for i, remote := range c.Job.Remotes {
			count("looks")
			head := heads[remote.URL]
			head.Remote = i
			c.OnReport(shoalapi.ChildReport{Head: &head})
		}
		return nil
	}

	count("fetches")
	w.locked(func() { w.api, w.allowed = c.API, c.Job.Deploy.Allow })
	head := heads[c.Job.Remotes[0].URL]
	if fetching != "" {
		head = shoalapi.GitHead{Error: fetching}
	}
	if head.Commit != c.Job.Deploy.Commit {
		c.OnReport(shoalapi.ChildReport{Head: &head})
		return nil
	}

	c.OnReport(shoalapi.ChildReport{Fetched: &cluster.Commit{ID: head.Commit, Subject: "Change\x1bit"}})
	digest, _, _ := strings.Cut(head.Commit, "/")
	switch digest {
	case "crash":
		return errors.New("signal: killed")
	case "needy":
		if !slices.Contains(c.Hidden(), "hunter2") {
			c.OnReport(shoalapi.ChildReport{Error: "PW is not set", MissingVariables: []string{"PW"}})
			return nil
		}
	case "invalid":
		c.OnReport(shoalapi.ChildReport{Error: "compose.yaml:1: invalid"})
		return nil
	}

	order := c.OnReport(shoalapi.ChildReport{Digest: digest})
	if order == nil || order.Apply && wait.Sleep(ctx, buildTime) != nil {
		return context.Cause(ctx)
	}
	if digest == "lost" {
		c.OnReport(shoalapi.ChildReport{Error: "node2 is not available", IsTransient: true})
		return nil
	}

	applied := shoalapi.ChildReport{Applied: true, Revision: order.Revision}
	if order.Apply {
		applied.Revision, applied.Warnings = "of "+head.Commit, []string{"PW is not set"}
		count("applies")
	}

	c.OnReport(applied)
	if err := wait.Sleep(ctx, rolloutTime); err != nil {
		return err
	}

	if digest == "slow" && order.Apply {
		return wait.Sleep(ctx, 24*time.Hour)
	}
	if digest == "bad" {
		fmt.Fprintln(c.Errors, "the task's log")
		c.OnReport(shoalapi.ChildReport{Error: "rollback_completed"})
		return nil
	}
	c.OnReport(shoalapi.ChildReport{Converged: true, Address: "https://shop.test"})
	return nil
}

func (w *world) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *world) write(change store.Change) {
	w.t.Helper()
	_, err := w.store.Update(w.t.Context(), func(tx *store.Tx) error {
		tx.Write(change)
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
	synctest.Wait()
}

func (w *world) follow(name, commit string, accounts ...string) {
	w.locked(func() { w.heads[name] = shoalapi.GitHead{Commit: commit, HostKey: "SHA256:first"} })
	owner := cluster.FollowOwner{Name: "anna", Accounts: accounts}
	w.write(store.Create(&cluster.Follow{ID: name, Spec: cluster.FollowSpec{URL: name}, Owner: owner}))
}

func (w *world) answer(head shoalapi.GitHead) { w.locked(func() { w.heads["shop"] = head }) }

// push calls the webhook too.
func (w *world) push(commit string) {
	w.answer(shoalapi.GitHead{Commit: commit})
	w.follower.Hurry("shop")
	synctest.Wait()
}

func (w *world) record() *cluster.Follow {
	f, _ := store.Get[*cluster.Follow](w.store.Snapshot(), "shop")
	return f
}

func (w *world) want(commit string, state cluster.FollowState, failure string, applies int) {
	w.t.Helper()
	got := w.record().Status.Tried
	if got.Commit.ID != commit || got.State != state || !strings.Contains(got.Error, failure) {
		w.t.Errorf("got %+v, want %s %s %q", got, commit, state, failure)
	}
	w.wantCount("applies", applies)
}

func (w *world) wantCount(what string, want int) {
	w.t.Helper()
	var got int
	w.locked(func() { got = w.counts[what] })
	if got != want {
		w.t.Errorf("got %d %s, want %d", got, what, want)
	}
}

func TestUnchangedStacksTakeOneChildAMinuteAndNoWrite(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pass(time.Hour)
		w.wantCount("lookers", 0)

		for _, name := range []string{"shop", "blog", "wiki"} {
			w.follow(name, "a/1")
		}
		w.pass(2 * time.Minute)
		w.locked(func() { clear(w.counts) })

		index := w.store.Index()
		w.pass(10 * time.Minute)
		w.wantCount("lookers", 10)
		w.wantCount("looks", 30)
		w.wantCount("fetches", 0)
		if w.store.Index() != index {
			t.Errorf("got %d writes, want none", w.store.Index()-index)
		}

		w.answer(shoalapi.GitHead{Commit: "b/2", HostKey: "SHA256:other"})
		w.pass(lookInterval + buildTime + rolloutTime)
		w.want("b/2", cluster.FollowDeployed, "", 1)
		if s := w.record().Status; s.HostKey != "SHA256:first" || s.Tried.Commit.Subject != "Change it" {
			t.Errorf("got %+v, want the first host key and a printable subject", s)
		}
	})
}

func TestOnlyChangesCount(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "a/1")
		for _, step := range []struct {
			commit  string
			state   cluster.FollowState
			failure string
			applies int
		}{
			{"a/1", cluster.FollowDeployed, "", 1},
			{"a/2", cluster.FollowDeployed, "", 1},
			{"invalid/3", cluster.FollowFailed, "compose.yaml:1", 1},
			{"a/4", cluster.FollowDeployed, "", 1},
			{"bad/5", cluster.FollowFailed, "rollback_completed", 2},
			{"bad/6", cluster.FollowFailed, "rollback_completed", 2},
			{"crash/7", cluster.FollowFailed, "signal: killed", 2},
			{"a/8", cluster.FollowDeployed, "", 3},
			{"bad/9", cluster.FollowFailed, "rollback_completed", 4},
		} {
			w.push(step.commit)
			w.pass(time.Hour)
			w.want(step.commit, step.state, step.failure, step.applies)
		}

		w.wantCount("fetches", 9)
		if got := w.record().Status.Tried.Details; got != "the task's log\n" {
			t.Errorf("got the details %q, want the child's standard error", got)
		}

		synced := *w.record()
		synced.Status = cluster.FollowStatus{}
		w.write(store.PutBoth(&synced))
		w.pass(deployTime)
		w.want("bad/9", cluster.FollowFailed, "rollback_completed", 5)
	})
}

func TestAWebhookIsServedOnceInFiveSecondsAndNeverLost(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "invalid/0")
		for i := range 100 {
			w.pass(100 * time.Millisecond)
			w.push(fmt.Sprint("invalid/", i+1))
		}

		w.wantCount("looks", 3)
		w.pass(hookInterval)
		w.want("invalid/100", cluster.FollowFailed, "", 0)
	})
}

func TestACommitWaitsForABuildAndTakesOverARollout(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "a/1")
		w.push("b/2")
		w.pass(buildTime - time.Second)
		w.want("a/1", cluster.FollowDeploying, "", 0)
		w.pass(buildTime + 2*time.Second)
		w.want("b/2", cluster.FollowRollingOut, "", 2)

		w.push("b/3")
		w.pass(rolloutTime)
		w.want("b/3", cluster.FollowDeployed, "", 2)
	})
}

func TestACommitOnTrialHasNoChildAndNoResult(t *testing.T) {
	for _, commit := range []string{"a/1", "slow/1"} {
		inWorld(t, func(w *world) {
			web := &cluster.Service{Canary: &cluster.Canary{StartedAt: time.Now()}}
			web.ID, web.Spec.Name, web.Spec.Labels = "web", "shop_web", map[string]string{cluster.LabelStack: "shop"}
			w.write(store.Create(web))

			w.follow("shop", commit)
			w.pass(2 * deployTimeout)
			w.want(commit, cluster.FollowInCanaryPhase, "", 1)
			w.wantCount("fetches", 1)

			web, _ = store.Get[*cluster.Service](w.store.Snapshot(), "web")
			web = cluster.ShallowCopy(web)
			web.Canary = nil
			w.write(store.PutState(web))
			w.pass(lookInterval + deployTime)
			w.want(commit, cluster.FollowDeployed, "", 1)
		})
	}
}

func TestTwoDeployAtATime(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range 5 {
			w.follow(fmt.Sprint("app", i), "a/1")
		}

		for _, want := range []int{2, 4, 5} {
			w.wantCount("fetches", want)
			w.pass(buildTime)
		}
	})
}

func TestALeaderDies(t *testing.T) {
	inWorld(t, func(w *world) {
		replaceLeader := func() {
			w.stop()
			w.lead()
			synctest.Wait()
		}

		w.follow("shop", "a/1")
		replaceLeader()
		w.pass(buildTime + time.Second)
		replaceLeader() // the next only waits: another update would resume one that has failed
		w.pass(deployTime)
		w.want("a/1", cluster.FollowDeployed, "", 1)

		w.push("b/2")
		for range maxStarts {
			replaceLeader()
		}
		w.pass(time.Hour)
		w.want("b/2", cluster.FollowFailed, "cut off 3 times", 1)
		w.wantCount("fetches", 6)

		w.push("a/3") // b may be half applied
		w.pass(deployTime)
		w.want("a/3", cluster.FollowDeployed, "", 2)
	})
}

func TestALostBuilderCountsAsAStart(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "lost/1")
		w.pass(buildTime + retryPause - time.Second)
		w.wantCount("fetches", 1)
		w.want("lost/1", cluster.FollowDeploying, "", 0)

		w.pass(time.Hour)
		w.wantCount("fetches", maxStarts)
		w.want("lost/1", cluster.FollowFailed, "node2 is not available", 0)
	})
}

func TestAnUnreachableServerIsLeftAlone(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "a/1")
		w.pass(lookInterval - time.Second)
		w.answer(shoalapi.GitHead{Error: "refused"})
		w.pass(time.Hour) // looks after 1, 2, 4, 8, 16, 31 and 46 minutes
		w.wantCount("looks", 8)
		w.want("a/1", cluster.FollowDeployed, "", 1)
		s := w.record().Status
		if s.Unreachable != "refused" || w.store.Now().Sub(s.UnreachableSince) < 59*time.Minute {
			t.Errorf("got %+v, want it unreachable since the first failure", s)
		}

		w.answer(shoalapi.GitHead{Error: "429", RetryAfter: time.Hour})
		w.follower.Hurry("shop")
		w.pass(time.Second)
		w.push("a/1")
		w.pass(59 * time.Minute)
		w.wantCount("looks", 9)

		w.pass(time.Minute)
		if s := w.record().Status; s.Unreachable != "" {
			t.Errorf("got %+v, want it reachable again", s)
		}
	})
}

func TestAFetchThatFailsIsNoFailureOfTheCommit(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.fetching = "reset by peer" })
		w.follow("shop", "a/1")
		w.pass(time.Hour - time.Second)
		w.wantCount("fetches", 7)
		if s := w.record().Status; w.store.Now().Sub(s.UnreachableSince) < 59*time.Minute || s.Starts != 0 {
			t.Errorf("got %+v, want it unreachable since the first failure, and no start counted", s)
		}

		w.locked(func() { w.fetching = "" })
		w.pass(maxBackoff)
		w.want("a/1", cluster.FollowDeployed, "", 1)
	})
}

func TestAChildIsTheStacksOperatorWhileItsOwnerIs(t *testing.T) {
	inWorld(t, func(w *world) {
		call := func() int {
			response := httptest.NewRecorder()
			w.api.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/services", nil))
			return response.Code
		}

		w.write(store.Create(&cluster.Account{ID: "anna", Grants: []cluster.Grant{"admin"}}))
		w.follow("shop", "a/1234567890", "anna")
		if got := fmt.Sprint(call(), w.person); got != "200 {git:shop@a/12345 git [operator:shop]}" {
			t.Errorf("got %s, want the stack's operator, named after the commit", got)
		}

		account, _ := store.Get[*cluster.Account](w.store.Snapshot(), "anna")
		demoted := *account
		demoted.Grants = []cluster.Grant{"viewer", "operator:blog"}
		w.write(store.PutSpec(&demoted))
		if got := call(); got != http.StatusForbidden {
			t.Errorf("without the role: got %d, want 403", got)
		}

		w.pass(time.Hour)
		w.wantCount("applies", 0)
		w.wantCount("looks", 1)
	})
}

func TestUnfollowEndsTheChild(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "a/1")
		w.write(store.Delete(w.record()))
		w.pass(time.Hour)
		w.wantCount("applies", 0)
		w.wantCount("lookers", 1)
	})
}

func TestOutputKeepsItsOffsets(t *testing.T) {
	o := newOutput(maxOutput)
	fmt.Fprint(o, strings.Repeat("ä\n", maxOutput), "\xff\nhalf a line")
	got := o.read(0, maxOutput)
	if !utf8.ValidString(got.Text) || got.Skipped+len(got.Text) != 3*maxOutput+2 || o.tail(6) != "ä\n?\n" {
		t.Errorf("got %d+%d bytes that end in %q", got.Skipped, len(got.Text), o.tail(6))
	}
}

// Each waking walks all stacks, so one for each answer would make a round quadratic.
func TestALookThatFindsNothingWakesNobody(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "a/1")
		w.pass(deployTime + lookInterval)
		w.stop()

		f, record := w.follower, w.record()
		for commit, wantWake := range map[string]bool{"a/1": false, "b/1": true} {
			f.wake = make(chan struct{}, 1)
			f.stacks["shop"] = &stack{version: record.Version.Index}
			f.noteHead(w.t.Context(), record, shoalapi.GitHead{Commit: commit})
			if woke := len(f.wake) > 0; woke != wantWake {
				w.t.Errorf("at %s: woke is %v, want %v", commit, woke, wantWake)
			}
		}
	})
}

func TestACommitKeepsItsRevisionAndWarningsUnderTheNextLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.follow("shop", "a/1")
		w.pass(buildTime + rolloutTime/2)
		w.stop()
		w.lead()
		w.pass(2 * time.Minute)

		w.want("a/1", cluster.FollowDeployed, "", 1)
		if got := w.record().Status.Tried; got.Revision != "of a/1" || got.Warnings != "PW is not set\n" {
			t.Errorf("got %+v, want what the first child has reported", got)
		}
	})
}

func TestACommitIsNotDeployedBeforeItsRevisionIsLive(t *testing.T) {
	inWorld(t, func(w *world) {
		w.write(store.Create(&cluster.Stack{ID: "shop", Outcomes: []cluster.Outcome{{ID: "of a/1"}}}))
		w.follow("shop", "a/1")
		w.pass(deployTime)
		if got := w.record().Status.Tried; got.State == cluster.FollowDeployed {
			t.Errorf("got %+v, want a further wait", got)
		}
	})
}
