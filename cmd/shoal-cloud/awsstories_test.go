//go:build !race

package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/cmd/shoal-cloud/internal/aws"
	"shoal.dev/shoal/dist"
	"shoal.dev/shoal/lab/cloudtest"
)

// awsStories also make the rarer calls for [TestGuideListsThePermissions].
var awsStories = map[string]func(*world){
	"an unguarded stack loses a server":   loseStoppedServer,
	"an unguarded stack rebalances":       loseToRebalancing,
	"a stack by hand is safeguarded":      safeguardStackByHand,
	"the zones stay even":                 keepZonesEven,
	"a stopped server is abandoned":       abandonStoppedServer,
	"later machines get the current keys": changeKeysOfLaterMachines,
	"a withdrawn server is used again":    useWithdrawnServerAgain,
	"an unreachable successor":            keepServerThatAloneAnswers,
	"only Shoal's lock is lifted":         liftOnlyOwnLock,
}

func TestAWSStories(t *testing.T) {
	for name, story := range awsStories {
		t.Run(name, func(t *testing.T) { inWorld(t, cloud.AWS, story) })
	}
}

// callAWS uses the provider without the operator's steps.
func (w *world) callAWS(call func(context.Context, cloud.Provider) error) {
	w.t.Helper()
	p, err := w.open(&fault{})(w.t.Context(), cloud.Account{Provider: cloud.AWS})
	if err == nil {
		err = call(w.t.Context(), p)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) inspectAWS() (inv cloud.Inventory) {
	w.callAWS(func(ctx context.Context, p cloud.Provider) (err error) {
		inv, err = p.Inspect(ctx, "prod")
		return err
	})
	return inv
}

func (w *world) stopInstance(h *host) {
	w.aws().PowerOff(h.number)
	h.isDead = true
	w.settle()
}

func (w *world) wantKeptDisks(want int) {
	w.t.Helper()
	kept := w.inspectAWS().ListKept()
	if len(kept) != want || slices.ContainsFunc(kept, func(r cloud.Resource) bool { return r.Monthly == 0 }) {
		w.t.Errorf("the account keeps %+v, want %d disks with prices", kept, want)
	}
}

func (w *world) wantRestoreInPlace() {
	w.t.Helper()
	w.must(order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForRestore}, ""))
	if hosts := w.own(); len(hosts) != 1 || !hosts[0].swarm.isRestored {
		w.t.Errorf("the swarm has the hosts %+v, want one that is restored", hosts)
	}
}

func loseStoppedServer(w *world) {
	w.createByHand(dist.AWSTemplate, size(1, 0))
	lost := w.own()[0]
	w.aws().Protect(lost.number)
	w.mayLoseAll = true
	w.stopInstance(lost)
	if inv := w.inspectAWS(); !lost.isGone() || len(inv.Servers) != 1 || inv.Servers[0].State != cloud.Starting {
		w.t.Fatalf("the account has %+v, want only a replacement that waits", inv.Servers)
	}

	w.wantKeptDisks(0)
	w.wantRestoreInPlace()
}

func loseToRebalancing(w *world) {
	w.createByHand(dist.AWSTemplate, size(1, 4))
	w.mayLoseAll = true
	first, servers := w.own()[1], w.inspectAWS().Servers
	w.callAWS(func(ctx context.Context, p cloud.Provider) error { return p.DeleteServer(ctx, "prod", servers[2]) })
	w.settle()
	if !first.isGone() {
		w.t.Error("the mock has left two workers in one zone, and none in another")
	}
}

func safeguardStackByHand(w *world) {
	empty := w.account.List()
	w.createByHand(dist.AWSTemplate, size(1, 2))
	hosts := w.own()
	w.aws().Protect(hosts[1].number)
	if w.inspectAWS().Hazard == "" {
		w.t.Error("the unguarded stack has no hazard")
	}

	w.must(scale(nil, ""))
	if hazard := w.inspectAWS().Hazard; hazard != "" {
		w.t.Errorf("the hazard is still %q", hazard)
	}

	w.aws().Impair(hosts[1].number)
	w.stopInstance(hosts[0])
	if !slices.Equal(w.own(), hosts) {
		w.t.Errorf("the hosts are %v, want still %v", w.own(), hosts)
	}

	w.mayLoseAll = true
	for _, h := range hosts {
		w.aws().Destroy(h.number)
	}
	for began := time.Now(); time.Since(began) <= time.Hour; { // until EC2 has forgotten them
		w.settle()
	}
	w.wantKeptDisks(2)

	w.wantRestoreInPlace()
	w.must(remove().allowingData())
	w.wantAccount(empty)
}

func keepZonesEven(w *world) {
	w.setUp(size(3, 0))
	var commands []command
	for _, h := range w.own() {
		commands = append(commands, replace("", w.nameOf(h)))
	}

	for _, c := range append(commands, scale(size(5, 0), ""), scale(size(3, 0), "")) {
		w.must(c)
		zones := map[string]int{}
		for _, h := range w.own() {
			zones[h.Zone]++
		}
		if len(zones) != 3 {
			w.t.Errorf("the managers are in %v, want three zones", zones)
		}
	}
	w.wantKeptDisks(0)
}

func abandonStoppedServer(w *world) {
	w.setUp(size(1, 0))
	for deaths := 1; deaths <= 2; deaths++ {
		w.stopInstance(w.own()[0])
		w.wantRestoreInPlace()
		w.wantKeptDisks(deaths)
	}
}

func changeKeysOfLaterMachines(w *world) {
	w.createByHand(dist.AWSTemplate, size(1, 1))
	keys := []string{makeKey("a new laptop")}
	w.callAWS(func(ctx context.Context, p cloud.Provider) error { return p.SetKeys(ctx, "prod", keys) })

	w.mayLoseAll = true
	w.stopInstance(w.own()[1])
	if got := w.own()[1].Keys; !slices.Equal(got, keys) {
		w.t.Errorf("the replacement admits %q, want %q", got, keys)
	}

	o := cloud.Order{Name: "prod", Size: size(1, 2), SSHKey: makeKey("a colleague") + " a comment"}
	w.callAWS(func(ctx context.Context, p cloud.Provider) error { return p.Provide(ctx, o) })
	if got := w.own()[2].Keys; len(got) != 2 || !slices.Contains(got, makeKey("a colleague")) {
		w.t.Errorf("the colleague's server admits %q, want both keys", got)
	}
}

func useWithdrawnServerAgain(w *world) {
	w.setUp(size(1, 1))
	leaving := w.inspectAWS().Servers[1:]
	w.callAWS(func(ctx context.Context, p cloud.Provider) error { return p.SteerTraffic(ctx, "prod", leaving, false) })
	w.must(scale(nil, ""))
	if got := w.aws().ListTargets("prod")[meshPort]; len(got) != 2 {
		w.t.Errorf("the targets are %v, want both servers", got)
	}
}

func keepServerThatAloneAnswers(w *world) {
	w.setUp(size(1, 1))
	w.own()[0].isFirewalled = true
	w.wantFailure(scale(size(1, 0), ""), &fault{}, "port 8080 only on a server that is to be deleted")
	if got := len(w.own()); got != 2 {
		w.t.Errorf("%d servers are left, want both", got)
	}
}

func liftOnlyOwnLock(w *world) {
	w.setUp(size(1, 0))
	toggle := func() {
		for _, want := range []bool{true, false} {
			w.callAWS(func(ctx context.Context, p cloud.Provider) error { return p.Safeguard(ctx, "prod", want) })
			if inv := w.inspectAWS(); inv.IsLocked != want || inv.IsFullyLocked != want {
				w.t.Errorf("locked: %t, fully: %t; want %t", inv.IsLocked, inv.IsFullyLocked, want)
			}
		}
	}

	toggle()
	w.aws().LockStackByHand("prod")
	toggle()
	w.wantFailure(remove().allowingAll(), &fault{}, "prod has a termination or deletion protection")
}

// watchedAccount calls watch before each request, so that a test sees the world while a command runs.
type watchedAccount struct {
	cloudtest.Account
	watch func()
}

func (a watchedAccount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.watch()
	a.Account.ServeHTTP(w, r)
}

func TestAWSReplacementFailsNoRequest(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.setUp(size(1, 0))
		w.own()[0].swarm.hasAllPorts = true
		w.must(scale(nil, ""))

		// Health checks are slow, so every target must answer. Only a host port depends on them.
		account := w.aws()
		watch := func() {
			for _, port := range []int{meshPort, edgePort, hostPort} {
				targets, serving := account.ListTargets("prod")[port], w.CheckPorts("prod")[port]
				serves := func(n int) bool { return slices.Contains(serving, n) }
				failing := slices.DeleteFunc(slices.Clone(targets), serves)
				if len(failing) == len(targets) || (len(failing) > 0 && port != hostPort) {
					w.t.Errorf("port %d leads to the hosts %v, and %v serve it", port, targets, serving)
				}
			}
		}

		w.account = watchedAccount{account, watch}
		w.must(replace(cloudtest.Large))
		w.settle()
		watch()
	})
}

func TestAWSWaitsForHealthChecks(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.setUp(size(1, 0))
		h, began := w.own()[0], time.Now()
		w.account = watchedAccount{w.account, func() { h.isFirewalled = time.Since(began) < 30*time.Second }}

		w.must(create(1, 0))
		if h.isFirewalled {
			w.t.Error("the swarm was called ready before its port answered")
		}
	})
}

func TestAWSShowsWhyAMachineIsLate(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.account = watchedAccount{w.account, func() {
			for _, h := range w.hosts[1:] {
				h.isDead = time.Since(h.bootedAt) < 3*time.Minute
			}
		}}

		w.must(create(1, 0))
		for _, want := range []string{"CloudFormation: ManagerGroup CREATE_IN_PROGRESS", "Linux version"} {
			if count := strings.Count(w.output.String(), want); count != 1 {
				w.t.Errorf("%q was printed %d times, want once", want, count)
			}
		}
	})
}

func TestAWSFindsLimitsBeforeBuying(t *testing.T) {
	const zones = cloudtest.Region + "a," + cloudtest.Region + "c"
	for _, row := range []struct {
		limits  cloudtest.AWSLimits
		advice  string
		advised command
	}{
		{
			cloudtest.AWSLimits{HasFreePlan: true}, "--type with one of: " + cloudtest.FreeType,
			order(cloud.Order{Size: size(3, 0)}, cloudtest.FreeType),
		},
		{cloudtest.AWSLimits{CPUs: 5}, "need 6 CPUs, and the account has 3 of 5 left", create(1, 0)},
		{cloudtest.AWSLimits{Balancers: 1}, "1 of 1 network load balancers", command{}},
		{
			cloudtest.AWSLimits{BareZones: []string{cloudtest.Region + "b"}}, "--parameter Zones=" + zones,
			order(cloud.Order{Size: size(3, 0), Parameters: map[string]string{"Zones": zones}}, ""),
		},
	} {
		inWorld(t, cloud.AWS, func(w *world) {
			empty := w.account.List()
			w.aws().SetLimits(row.limits)
			w.wantFailure(create(3, 0), &fault{}, row.advice)
			w.wantAccount(empty)

			if row.advised.do != nil {
				w.must(row.advised)
			}
		})
	}
}

func TestAWSWithLimitsThatCannotBeRead(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		empty := w.account.List()
		w.aws().SetLimits(cloudtest.AWSLimits{HidesLimits: true, ForbidsBalancers: true})
		w.wantFailure(create(1, 1), &fault{}, "ask AWS Support")
		if !strings.Contains(w.output.String(), "plan could not be checked") {
			w.t.Error("the plan does not say what was not checked")
		}

		w.must(remove())
		w.wantAccount(empty)
	})
}

func TestAWSAsksForAnMFACode(t *testing.T) {
	const profiles = `[profile user]
aws_access_key_id = user
aws_secret_access_key = ` + cloudtest.AWSSecret + `
[default]
source_profile = user
role_arn = arn:aws:iam::123456789012:role/admin
mfa_serial = arn:aws:iam::123456789012:mfa/user
`
	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, []byte(profiles), 0o600); err != nil {
		t.Fatal(err)
	}

	original := aws.OpenTerminal
	defer func() { aws.OpenTerminal = original }()

	inWorld(t, cloud.AWS, func(w *world) {
		w.aws().SetLimits(cloudtest.AWSLimits{MFACode: "012345"})
		w.t.Setenv("AWS_CONFIG_FILE", file)
		w.t.Setenv("AWS_ACCESS_KEY_ID", "")

		aws.OpenTerminal = func() (io.ReadCloser, error) { return nil, errors.New("no such device") }
		w.wantFailure(create(1, 0), &fault{}, "needs an MFA code")

		typed := io.NopCloser(strings.NewReader("999999\n012345\n"))
		aws.OpenTerminal = func() (io.ReadCloser, error) { return typed, nil }
		w.wantFailure(create(1, 0), &fault{}, "AccessDenied")
		w.must(create(1, 0))
	})
}
