//go:build !race

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/lab/cloudtest"
)

func TestHetznerShowsPrices(t *testing.T) {
	inWorld(t, cloud.Hetzner, func(w *world) {
		w.must(create(1, 1))
		w.list().Print(&w.output)
		for _, want := range []string{
			"create 1 manager of type t3.medium (2 CPUs, 4 GB) in lab1, 4.50 EUR a month",
			"That adds about 12.25 EUR a month", "In all:  about 12.25 EUR a month",
		} {
			if !strings.Contains(w.output.String(), want) {
				w.t.Errorf("the output lacks %q", want)
			}
		}

		w.wantFailure(replace("t3.xlarge"), &fault{}, "t3.xlarge is sold out",
			"--type t3.large # 8 GB, 8.50 EUR")
	})
}

// hetznerWorld calls the provider directly, and the API as a user of Hetzner's own client would.
type hetznerWorld struct {
	*world
	mock   *cloudtest.Hetzner
	direct cloud.Provider
}

func onHetzner(t *testing.T, test func(context.Context, hetznerWorld)) {
	inWorld(t, cloud.Hetzner, func(w *world) {
		direct, err := w.open(&fault{})(w.t.Context(), cloud.Account{Provider: cloud.Hetzner})
		h := hetznerWorld{w, w.account.(*cloudtest.Hetzner), direct}
		h.succeed(err)
		w.mayLoseAll = true
		test(w.t.Context(), h)
	})
}

func (h hetznerWorld) succeed(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h hetznerWorld) wantError(err error, words string) {
	h.t.Helper()
	if !strings.Contains(fmt.Sprint(err), words) {
		h.t.Errorf("got %v, want %q in it", err, words)
	}
}

func (h hetznerWorld) readInventory() cloud.Inventory {
	h.t.Helper()
	inv, err := h.direct.Inspect(h.t.Context(), "prod")
	h.succeed(err)
	return inv
}

// callAPI returns the response's body, after any action has ended.
func (h hetznerWorld) callAPI(method, path, body string) string {
	for {
		r, response := httptest.NewRequest(method, path, strings.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+cloudtest.HetznerToken)
		h.mock.ServeHTTP(response, r)
		h.settle()
		if response.Code != http.StatusTooManyRequests {
			return response.Body.String()
		}
	}
}

func (h hetznerWorld) findGroupID(s cloud.Server) int {
	var response struct {
		Server struct {
			Group struct{ ID int } `json:"placement_group"`
		}
	}
	h.succeed(json.Unmarshal([]byte(h.callAPI("GET", "/servers/"+s.ID, "")), &response))
	return response.Server.Group.ID
}

func (h hetznerWorld) countLines(words string) int {
	return strings.Count(strings.Join(h.mock.List(), "\n"), words)
}

// interceptor is an account in which answer comes first. It returns the status 0 to leave a request to the account.
type interceptor struct {
	cloudtest.Account
	answer func(*http.Request) (status int, body string)
}

func (i interceptor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, body := i.answer(r)
	if status == 0 {
		i.Account.ServeHTTP(w, r)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprint(w, body)
}

// answerOnce answers the next call that ends with the given path.
func (h hetznerWorld) answerOnce(method, path string, status int, body string) {
	hasAnswered := false
	h.account = interceptor{h.mock, func(r *http.Request) (int, string) {
		if hasAnswered || r.Method != method || !strings.HasSuffix(r.URL.Path, path) {
			return 0, ""
		}

		hasAnswered = true
		return status, body
	}}
}

func hetznerError(code string) string { return `{"error": {"message": "no", "code": "` + code + `"}}` }

func createIn(location, serverType string) command {
	return order(cloud.Order{Size: size(1, 0), Location: location}, serverType)
}

func TestHetznerOffersFlagsThatWorkAfterARefusal(t *testing.T) {
	onHetzner(t, func(_ context.Context, h hetznerWorld) {
		empty := h.mock.List()
		_, err := h.run(createIn(cloudtest.ClosedLocation, ""), &fault{})
		h.wantAccount(empty)

		offers := regexp.MustCompile(`--location (\S+) --type (\S+)`).FindAllStringSubmatch(fmt.Sprint(err), -1)
		for i, want := range []string{cloudtest.RecommendedLocation, cloudtest.NearLocation, cloudtest.FarLocation} {
			if len(offers) <= i || h.must(createIn(offers[i][1], offers[i][2])).Location != want {
				h.t.Fatalf("offer %d is not in %s: %v", i, want, err)
			}
			h.must(remove())
		}

		h.must(create(1, 0))
		_, err = h.run(scale(size(1, 1), cloudtest.SoldOut), &fault{})
		h.wantError(err, "    --type "+cloudtest.Large)
		if regexp.MustCompile("--location|" + cloudtest.Arm).MatchString(fmt.Sprint(err)) {
			h.t.Errorf("a running swarm is offered another location or kind of CPU: %v", err)
		}
	})
}

func TestHetznerLeavesNothingAfterARefusal(t *testing.T) {
	onHetzner(t, func(_ context.Context, h hetznerWorld) {
		empty := h.mock.List()
		wantRefusal := func(c command, words string) {
			h.t.Helper()
			h.wantFailure(c, &fault{}, words)
			h.wantAccount(empty)
		}

		wantRefusal(createIn("typo", ""), "use one of far1, lab0, lab1, lab2")
		wantRefusal(createIn("", "typo"), "--location lab1 --type t3.medium")

		h.answerOnce("GET", "/images", http.StatusOK, `{"images": []}`)
		wantRefusal(create(1, 0), "has no image debian-13")
		h.answerOnce("POST", "/ssh_keys", http.StatusBadRequest, hetznerError("invalid_input"))
		wantRefusal(create(1, 0), "refuses your SSH key")
		h.answerOnce("POST", "/floating_ips", http.StatusForbidden, hetznerError("resource_limit_exceeded"))
		wantRefusal(create(1, 0), "delete another floating IP")
		h.answerOnce("POST", "/servers", http.StatusCreated,
			`{"action": {"status": "error", "error": {"code": "resource_unavailable", "message": "no"}}}`)
		wantRefusal(create(1, 0), "--location lab2 --type t3.medium")

		h.mock.SetServerLimit(2)
		wantRefusal(create(1, 0), "higher limit")
		h.t.Setenv("HCLOUD_TOKEN", cloudtest.HetznerReadOnlyToken)
		wantRefusal(create(1, 0), "may only read")
	})
}

func TestHetznerKeepsALostServerAndItsAddress(t *testing.T) {
	onHetzner(t, func(ctx context.Context, h hetznerWorld) {
		empty := h.mock.List()
		address := h.must(createIn(cloudtest.NearLocation, cloudtest.Large)).Address
		h.wantError(h.direct.Abandon(ctx, "prod"), "prod-1 is running")

		h.own()[0].isDead = true
		h.mock.PowerOff(h.own()[0].number)
		h.succeed(h.direct.Abandon(ctx, "prod"))
		lost := cloud.Resource{Description: "the lost server prod-1", Monthly: 8.5, HasData: true}
		lost.DeleteWith = "hcloud server delete prod-1"
		if inv := h.readInventory(); len(inv.Servers) > 0 || inv.Location != "" || !slices.Contains(inv.Others, lost) {
			h.t.Errorf("got %+v, want no server, no location and %+v", inv, lost)
		}

		restoreIn := func(location string) command {
			return order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForRestore, Location: location}, "")
		}
		h.wantFailure(restoreIn(cloudtest.FarLocation), &fault{}, "cannot move to far1", "lab0, lab1, lab2")
		h.wantFailure(restoreIn(cloudtest.ClosedLocation), &fault{}, "command: --location lab2 --type t3.large")
		report := h.must(restoreIn(cloudtest.RecommendedLocation))
		if s := report.Members[0].Server; report.Address != address || s.Name != "prod-3" || s.Type != cloudtest.Large {
			h.t.Errorf("got %+v at %s, want a large prod-3 at %s", s, report.Address, address)
		}

		// The address is still assigned to the destroyed server for a while.
		h.succeed(h.direct.Safeguard(ctx, "prod", true))
		h.mock.Destroy(h.routes[address].number)
		h.succeed(h.direct.Remove(ctx, "prod"))
		h.wantAccount(empty)
	})
}

func TestHetznerWaitsForALateDetachment(t *testing.T) {
	onHetzner(t, func(ctx context.Context, h hetznerWorld) {
		empty := h.mock.List()
		h.must(create(1, 0))
		h.mock.Destroy(h.own()[0].number)
		h.succeed(h.direct.Remove(ctx, "prod"))
		h.wantAccount(empty)
	})
}

func TestHetznerLiftsOnlyItsOwnLocks(t *testing.T) {
	onHetzner(t, func(ctx context.Context, h hetznerWorld) {
		h.must(create(1, 1))
		servers := h.readInventory().Servers
		h.callAPI("POST", "/servers/"+servers[1].ID+"/actions/change_protection", `{"delete": true, "rebuild": true}`)

		for _, isOn := range []bool{true, false} {
			h.succeed(h.direct.Safeguard(ctx, "prod", isOn))
			inv, got, want := h.readInventory(), h.countLines(" protected"), map[bool]int{true: 3, false: 1}[isOn]
			if inv.IsLocked != isOn || inv.IsFullyLocked != isOn || got != want {
				h.t.Errorf("with the lock %t, got %d protected parts, want %d: %+v", isOn, got, want, inv)
			}
		}

		before, advice := h.mock.List(), "hcloud server disable-protection prod-3 delete rebuild"
		h.wantFailure(remove(), &fault{}, advice)
		h.wantFailure(replace("", "prod-3"), &fault{}, advice)
		h.wantError(h.direct.DeleteServer(ctx, "prod", servers[1]), advice)
		h.wantAccount(before)
	})
}

func TestHetznerListsSwarmsAndDropsOldKeys(t *testing.T) {
	onHetzner(t, func(ctx context.Context, h hetznerWorld) {
		h.must(create(1, 0))
		if names, err := h.direct.ListSwarms(ctx); !slices.Equal(names, []string{"prod", "prod2"}) {
			h.t.Errorf("got %q, %v; want prod and prod2", names, err)
		}

		key := makeKey("a new laptop")
		o := cloud.Order{Name: "prod", Location: cloudtest.RecommendedLocation, SSHKey: key}
		o.Size, o.Types = size(1, 1), map[cloud.Role]string{cloud.Worker: cloudtest.Small}
		h.succeed(h.direct.Provide(ctx, o))
		if got := h.hosts[len(h.hosts)-1].Keys; !slices.Equal(got, []string{key}) {
			h.t.Errorf("the new server admits %q, want only %q", got, key)
		}

		h.succeed(h.direct.SetKeys(ctx, "prod", []string{key}))
		got := h.callAPI("GET", "/ssh_keys?label_selector=shoal-swarm=prod", "")
		if !strings.Contains(got, key) || strings.Contains(got, makeKey("the user")) {
			h.t.Errorf("the swarm's keys are %s, want only %s", got, key)
		}
	})
}

func TestHetznerSpreadsServers(t *testing.T) {
	onHetzner(t, func(_ context.Context, h hetznerWorld) {
		h.mock.SetServerLimit(30)
		h.must(create(1, 0))
		h.callAPI("DELETE", fmt.Sprint("/placement_groups/", h.findGroupID(h.readInventory().Servers[0])), "")

		h.must(scale(size(1, 15), ""))
		if want := "Without a placement group, prod-1 may"; !strings.Contains(h.output.String(), want) {
			h.t.Errorf("the output lacks %q", want)
		}

		h.must(scale(size(5, 15), ""))
		h.must(replace("", "prod-1"))
		h.must(replace("", h.nameOf(h.own()[0])))
		groups := map[cloud.Role]map[int]bool{cloud.Manager: {}, cloud.Worker: {}}
		for _, s := range h.readInventory().Servers {
			groups[s.Role][h.findGroupID(s)] = true
		}

		managers, workers := groups[cloud.Manager], groups[cloud.Worker]
		if len(managers) != 1 || len(workers) != 3 || managers[0] || workers[0] {
			h.t.Errorf("the groups are %v, want the managers in one and the workers in three", groups)
		}
	})
}

func TestHetznerGetsPastSmallRefusals(t *testing.T) {
	for path, code := range map[string]string{
		"/servers":          "placement_group_member_limit_reached",
		"/placement_groups": "resource_limit_exceeded",
		"/assign":           "floating_ip_assigned",
	} {
		onHetzner(t, func(_ context.Context, h hetznerWorld) {
			h.answerOnce("POST", path, http.StatusUnprocessableEntity, hetznerError(code))
			h.must(create(1, 0))
			if got := h.describeEnd(); got != smallManager {
				h.t.Errorf("after %s the swarm is %q, want %q", code, got, smallManager)
			}
		})
	}
}

func TestHetznerReportsALongAction(t *testing.T) {
	onHetzner(t, func(_ context.Context, h hetznerWorld) {
		end := time.Now().Add(2 * time.Minute)
		h.account = interceptor{h.mock, func(r *http.Request) (int, string) {
			if r.URL.Path != "/actions" || time.Now().After(end) {
				return 0, ""
			}
			return http.StatusOK, `{"actions":[{"status":"running","progress":40,"id":` + r.FormValue("id") + `}]}`
		}}

		h.must(create(1, 0))
		if got := strings.Count(h.output.String(), "create the server prod-1 (40 %)"); got < 4 {
			h.t.Errorf("got %d lines of progress in two minutes, want at least 4", got)
		}
	})
}
