package stacks_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestADeployWarnsOfAClosedPathThatComesAfterItsHost(t *testing.T) {
	const warning = "s_web can get its route before s_admin does, and serves b.test/admin without the IP allowlist"

	site := func(host string, ofWeb, ofAdmin []specOption) shoalapi.Submission {
		return stackOf(
			part("db", 1, labeled("site", host)),
			part("web", 1, append(ofWeb, labeled("shoal.http", "http://"+host+"=80"))...),
			part("admin", 1, append(ofAdmin,
				labeled("traefik.enable", "true"),
				labeled("traefik.http.routers.r.rule", "Host(`"+host+"`) && PathPrefix(`/admin`)"),
				labeled("traefik.http.routers.r.middlewares", "m"),
				labeled("traefik.http.middlewares.m.ipallowlist.sourcerange", "10.9.0.0/16"),
				labeled("traefik.http.services.r.loadbalancer.server.port", "80"))...))
	}
	after := func(service string) []specOption { return []specOption{dependingOn(service)} }

	for name, c := range map[string]struct {
		earlierHost    string
		ofWeb, ofAdmin []specOption
		warns          bool
	}{
		"side by side":          {"a.test", nil, nil, false},
		"the path waits":        {"a.test", nil, after("web"), true},
		"the host waits":        {"a.test", after("admin"), nil, false},
		"only the path has db":  {"a.test", nil, after("db"), true},
		"both wait for db":      {"a.test", after("db"), after("db"), false},
		"the same routes":       {"b.test", nil, after("web"), false},
		"both are new":          {"", nil, after("web"), false},
		"a migration between":   {"", nil, append(after("web"), withSteps("migrate")), true},
		"a migration before it": {"", nil, []specOption{withSteps("migrate")}, false},
	} {
		withStacks(t, func(r stackRig) {
			if c.earlierHost != "" {
				r.submitAll(site(c.earlierHost, c.ofWeb, c.ofAdmin))
			}

			out := r.submitAll(site("b.test", c.ofWeb, c.ofAdmin))
			if strings.Contains(fmt.Sprint(warningsOf(out.Findings)), warning) != c.warns {
				r.Errorf("%s: got the warnings %q, want %q: %t", name, warningsOf(out.Findings), warning, c.warns)
			}
		})
	}
}

func TestAnAutomaticRollbackNamesThePortsThatItOpensAgain(t *testing.T) {
	const sentence = "The earlier version opens port 8080 of s_db to everybody again."
	loopback := labeled(cluster.LabelPublishAddress, "127.0.0.1")

	for name, c := range map[string]struct {
		before, after []specOption
		isNamed       bool
	}{
		"removed":          {[]specOption{serving(6379)}, nil, true},
		"kept":             {[]specOption{serving(6379)}, []specOption{serving(6379), labeled("a", "b")}, false},
		"only on loopback": {[]specOption{serving(6379), loopback}, nil, false},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			r.submit(part("db", 1, c.before...), part("web", 1))
			r.submit(part("db", 1, c.after...), part("web", 2, stalling))
			r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)

			if o := r.wantFailure("1=live 2=failed", "s_web"); strings.Contains(o.Reason, sentence) != c.isNamed {
				r.Errorf("got the reason %q, want %q: %t", o.Reason, sentence, c.isNamed)
			}
		})
	}
}

func TestADeployWarnsBeforehandOfWhatItsRollbackWouldOpen(t *testing.T) {
	port, site := []specOption{serving(6379)}, []specOption{labeled("shoal.http", "http://a.test=80")}
	loopback := []specOption{serving(6379), labeled(cluster.LabelPublishAddress, "127.0.0.1")}

	for name, c := range map[string]struct {
		before, after []specOption
		webVersion    int
		opens         string
	}{
		"a removed port":       {port, nil, 2, "port 8080 of s_db"},
		"a removed site":       {site, nil, 2, "a.test"},
		"the removal alone":    {port, nil, 1, ""},
		"a port that stays":    {port, port, 2, ""},
		"a narrower port":      {port, loopback, 2, ""},
		"a port on loopback":   {loopback, nil, 2, ""},
		"a site for that port": {[]specOption{serving(80)}, site, 2, ""},
	} {
		withStacks(t, func(r stackRig) {
			r.submitAll(stackOf(part("db", 1, c.before...), part("web", 1)))
			out := r.submitAll(stackOf(part("db", 1, c.after...), part("web", c.webVersion)))

			_, rest, _ := strings.Cut(fmt.Sprint(warningsOf(out.Findings)), "its rollback opens ")
			if got, _, _ := strings.Cut(rest, " to everybody"); got != c.opens {
				r.Errorf("%s: got the warnings %q, want one of %q", name, warningsOf(out.Findings), c.opens)
			}
		})
	}
}
