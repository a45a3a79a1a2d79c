package twin

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// difference is something that a program may see differently under Shoal.
type difference struct {
	what, docker, shoal string // the cells of the reference's table
	// lines is an expression for the end of "CASE STAGE SERVICE NAME: DOCKER'S VALUE => SHOAL'S VALUE".
	lines string
	// shownBy is a case that must show it, or "" if that depends on the machine.
	shownBy string
	// inStacks allows it under `docker stack deploy` too.
	inStacks bool
}

var differences = []*difference{
	{
		what:    "A volume without a name, after `down` and `up`",
		docker:  "Is a new one",
		shoal:   "Has its data",
		lines:   `volumes again \w+ data:/(var/lib/app|anonymous)/rows: \w+:start2 => \w+:start1 .*:start2`,
		shownBy: "volumes",
	},
	{
		what:   "A service that has run once, and is unchanged",
		docker: "Runs again at each `up`",
		shoal: "Runs again after a change, by `compose start`, or if " +
			"[a dependency needs it](../guides/migrations.md#a-job-that-a-service-needs-to-become-healthy)",
		lines:   `data:/data/seeds: row (row => row|row row => row row)`,
		shownBy: "order",
	},
	{
		what:    "A service's name",
		docker:  "Resolves to its containers",
		shoal:   "Resolves to a virtual address, unless it has `dnsrr`, `ipv4_address`, or one replica with a volume",
		lines:   `addresses:pool: 2 => 1`,
		shownBy: "names",
	},
	{
		what:    "The alias of a link",
		docker:  "Resolves in the linking service",
		shoal:   "Resolves on all networks of both, and must be no other service's name",
		lines:   `pool peer:linked: nobody => app`,
		shownBy: "names",
	},
	{
		what:    "A secret or a config",
		docker:  "Has its file's owner and mode",
		shoal:   "Is in memory, with its `uid`, `gid` and `mode`: by default root's, and 0444",
		lines:   `confined owner:\S+ .* => 0:0 444`,
		shownBy: "process",
	},
	{
		what:    "A `./` source that Git tracks",
		docker:  "Has its owner and mode",
		shoal:   "Is [a copy](../guides/files.md#size-limits-and-file-permissions) that all can read",
		lines:   `app owner:/etc/app.conf: .* => 0:0 644`,
		shownBy: "folders",
	},
	{
		what:    "`domainname`, `oom_score_adj`",
		docker:  "Apply",
		shoal:   "Get a warning",
		lines:   `container \w+ app (domainname: example.test|oom: 300) => .*`,
		shownBy: "container",
	},
	{
		what:   "`mem_reservation`",
		docker: "Is the kernel's soft limit",
		shoal:  "Only affects placement",
		lines:  `container \w+ app limit:memory\.(soft_limit_in_bytes|low): 33554432 => \d+`,
	},
	{
		what:    "`pre_stop`",
		docker:  "Is left out when a change replaces the container",
		shoal:   "Runs then too",
		lines:   `data:/data/stops: (hook)? => (hook )?hook`,
		shownBy: "folders",
	},
	{
		what:   "After a crash",
		docker: "The container starts again, with its own files and without `post_start`",
		shoal: "A new container starts with the same files, and runs `post_start`. It gets the image's files after three " +
			"early failures in a row, or if the service is updated start-first",
		lines:   `container crash app (data:/dev/shm/hook:  => done|owner:\S+ \S+ 755 => .*)`,
		shownBy: "container",
	},
	{
		what:   "A failing health check",
		docker: "The container keeps running and gets traffic",
		shoal:  "Restarts the replica, even with `restart: \"no\"`. Unhealthy replicas get no traffic",
		lines:  `fail-check\S* worker.1 process: same => new`,
	},
	{
		what:   "The host name, after a change or after `down` and `up`",
		docker: "Is new",
		shoal:  "Stays the same, if the service is updated stop-first",
		lines:  ` (up|recreate|scale)\S* \S+ host: new => same`,
	},
	{
		what:   "An edit of a `./` source",
		docker: "Reaches the running container at once",
		shoal:  "Applies at the next deploy, which replaces the container",
		lines: ` ((edit-\w+|build|run|restart|stop-db|start|start-app|crash|fail-check|reboot)\S*\+file|edit-file\S*) ` +
			`app.\w+ data:/app.conf: \d+ => \d+$| (up|scale)\+file app.1 (process: same => new|own: \d+ => )`,
	},
	{
		what:   "`compose run` after an edit of the settings",
		docker: "Uses the edited settings",
		shoal:  "Uses the deployed settings, and says so",
		lines:  ` run\+setting\S* app.run setting: \d+ => \d+`,
	},
	{
		what:     "The limit on [open files](../guides/moving.md#open-files)",
		docker:   "That of dockerd; since Docker 29, 1024",
		shoal:    "1024, which the program may raise",
		lines:    `ulimit:open: \d{4,} \d+ => 1024 \d+`,
		inStacks: true,
	},
}

func findDifference(line string, asStack bool) *difference {
	for _, d := range differences {
		if (d.inStacks || !asStack) && regexp.MustCompile(d.lines+"$").MatchString(line) {
			return d
		}
	}
	return nil
}

func readReference(t *testing.T) string {
	page, err := os.ReadFile("../../docs/reference/compose.md")
	check(t, err)
	return string(page)
}

func TestReferenceHasTheDifferences(t *testing.T) {
	var table strings.Builder
	table.WriteString("| | `docker compose up` | `shoal deploy` |\n|---|---|---|\n")
	for _, d := range differences {
		fmt.Fprintf(&table, "| %s | %s | %s |\n", d.what, d.docker, d.shoal)
	}

	if !strings.Contains(readReference(t), table.String()+"\n") {
		t.Errorf("docs/reference/compose.md must have this table:\n%s", &table)
	}
}
