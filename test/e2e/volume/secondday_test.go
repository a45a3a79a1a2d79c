package volume_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// dataKeeper is a program of testdata/secondday, with scripts that store numbers in it. Both scripts can be repeated.
type dataKeeper struct {
	writer, write string // a service, and its script that stores the number $1
	reader, read  string // a service, and its script that prints the stored numbers
}

const (
	mariadbQuery = "mariadb -h 127.0.0.1 -psecret --skip-column-names --execute "
	tlsQuery     = "psql 'host=postgres user=postgres password=secret sslmode=require' -qAtc "

	// askSentinel sets $master and $replica to addresses. It fails unless Sentinel knows exactly one, other, replica.
	askSentinel = `master=$(redis-cli -p 26379 sentinel get-master-addr-by-name main | head -1)
		replica=$(redis-cli -p 26379 sentinel replicas main | sed -n '/^ip$/{n;p}')
		echo "master $master, replicas" $replica >&2
		[ $(echo $replica | wc -w) = 1 ]; [ $replica != $master ]
		redis-cli -h $replica info replication | grep -q master_link_status:up
		`
)

var dataKeepers = []dataKeeper{
	{
		writer: "rabbitmq",
		write:  "amqp-declare-queue --durable --queue q$1; amqp-publish --persistent --routing-key q$1 --body $1",
		reader: "rabbitmq",
		read:   `rabbitmqctl --silent list_queues name messages_persistent | sed -n 's/^q\(.*\)\t[1-9].*/\1/p' | sort -n`,
	},
	{
		writer: "primary",
		write: mariadbQuery + `"create database if not exists d; create table if not exists d.t(n int primary key);
			replace into d.t values($1)"`,
		reader: "replica",
		read:   mariadbQuery + "'select n from d.t order by n'",
	},
	{
		writer: "postgres",
		write:  tlsQuery + `"create table if not exists t(n int); insert into t values($1)"`,
		reader: "postgres",
		read:   tlsQuery + "'select distinct n from t order by n'",
	},
	{
		writer: "sentinel",
		write:  askSentinel + "redis-cli -e -h $master zadd numbers $1 $1",
		reader: "sentinel",
		read:   askSentinel + "redis-cli -e -h $replica zrange numbers 0 -1",
	},
}

// secondDay is the project testdata/secondday, deployed from a folder that the nodes cannot see.
type secondDay struct {
	*e2e.TestLab
	laptop *lab.Laptop
	stored []string // the numbers that each program must have
}

// TestSecondDay checks that RabbitMQ, a MariaDB pair, Redis with Sentinel and PostgreSQL with a TLS key keep their data
// and go on replicating, through two failovers, a restart, a power cut, a drain of each node and an update.
func TestSecondDay(t *testing.T) {
	const nodes = 3
	tl := e2e.OpenLab(t)
	if _, err := os.Stat(filepath.Join(tl.Root, lab.Software, "rabbitmq-3")); err != nil {
		need.Missing(t, "no image of RabbitMQ: run make test-long RUN=TestSecondDay")
	}

	laptop, err := lab.OpenLaptop(t.TempDir())
	tl.Check(err)
	t.Cleanup(func() { tl.Check(laptop.Close()) })
	tl.Check(tl.Up(t.Context(), lab.Options{Nodes: nodes}))
	tl.CreateSwarm(nodes, nodes)

	d := &secondDay{TestLab: tl, laptop: laptop}
	defer d.explainFailure()
	d.deploy()
	d.checkData("the first deploy")

	for _, master := range []string{"redis1", "redis2"} {
		d.failOver(master)
		d.checkData("the failover from " + master)
	}

	d.run("shoal compose restart")
	d.checkData("a restart")

	for _, switchPower := range []func(context.Context, int) error{tl.Kill, tl.Start} {
		for n := 1; n <= nodes; n++ {
			tl.Check(switchPower(t.Context(), n))
		}
	}
	d.checkData("a power cut")

	for n := 1; n <= nodes; n++ {
		d.drain(tl.Host(n).Name)
		d.checkData("the drain of " + tl.Host(n).Name)
	}

	d.run("echo RELEASE=2 >>settings.env; shoal compose up --detach")
	d.run("for service in $(shoal compose config --services); do shoal compose exec -T $service printenv RELEASE; done")
	d.checkData("an update")
}

func (d *secondDay) deploy() {
	d.Check(os.CopyFS(d.laptop.Reach(d.laptop.Dir),
		os.DirFS(filepath.Join(d.Root, "test/e2e/volume/testdata/secondday"))))
	d.run(`git init --quiet; git add .
		openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=postgres -keyout server.key -out server.crt
		chmod 600 server.key; chown 999:999 server.key
		shoal compose up --detach`)
	d.await("the replica follows the primary", inService, "replica", mariadbQuery+`"stop slave; change master to
		master_host='primary', master_user='root', master_password='secret', master_connect_retry=2; start slave"`)
}

// failOver stops the service that is the master of Redis until Sentinel has promoted the other.
func (d *secondDay) failOver(master string) {
	const isMaster = "redis-cli role | grep -x master"
	other := map[string]string{"redis1": "redis2", "redis2": "redis1"}[master]

	d.run(inService, master, isMaster)
	d.run("shoal compose stop $1", master)
	d.await(other+" is the master", inService, other, isMaster)
	d.run("shoal compose start $1", master)
}

// drain moves all tasks off a node, and makes the node available again.
func (d *secondDay) drain(node string) {
	d.run("shoal node update --availability drain $1", node)
	d.await(node+" runs no task",
		`tasks=$(shoal node ps --format '{{.CurrentState}} {{.Name}}' $1); ! echo "$tasks" | grep ^Running`, node)
	d.await("the stack is up", "shoal status")
	d.run("shoal node update --availability active $1", node)
}

// checkData stores one more number in each program, and waits until the program or its replica has all numbers.
func (d *secondDay) checkData(event string) {
	d.T.Helper()
	number := strconv.Itoa(len(d.stored) + 1)
	d.stored = append(d.stored, number)
	want := strings.Join(d.stored, "\n")

	for _, k := range dataKeepers {
		d.WaitFor(2*time.Minute, k.reader+" has its data after "+event, func(ctx context.Context) error {
			if _, err := d.try(ctx, inService, k.writer, k.write, number); err != nil {
				return err
			}

			got, err := d.try(ctx, inService, k.reader, k.read)
			if err == nil && got != want {
				return fmt.Errorf("it has the numbers %q, want %q", got, want)
			}
			return err
		})
	}
	d.T.Log("All data is there after", event)
}

// inService is a script that runs the script $2 in the service $1, with the argument $3.
const inService = `shoal compose exec -T $1 timeout 60 sh -ec "$2" sh $3`

// try runs a script in the project's folder, and returns its standard output.
func (d *secondDay) try(ctx context.Context, script string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := d.laptop.Command(ctx, d.laptop.Dir, append([]string{"sh", "-ec", script, "sh"}, args...)...)
	cmd.Stderr = &stderr
	cmd.Env = []string{
		"PATH=" + filepath.Join(d.Root, "bin") + ":" + os.Getenv("PATH"),
		"HOME=" + d.Dir(),
		"DOCKER_HOST=unix://" + d.Host(1).Socket,
		"COMPOSE_PROJECT_NAME=day",
	}

	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %q: %w\n%s%s", script, args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

func (d *secondDay) run(script string, args ...string) string {
	d.T.Helper()
	ctx, cancel := context.WithTimeout(d.T.Context(), 10*time.Minute)
	defer cancel()

	out, err := d.try(ctx, script, args...)
	d.Check(err)
	return out
}

// await repeats a script until it succeeds.
func (d *secondDay) await(what, script string, args ...string) {
	d.T.Helper()
	d.WaitFor(2*time.Minute, what, func(ctx context.Context) error {
		_, err := d.try(ctx, script, args...)
		return err
	})
}

func (d *secondDay) explainFailure() {
	if d.T.Failed() {
		d.T.Log(d.run("exec 2>&1; shoal stack ps --no-trunc day; shoal compose logs --tail 15"))
	}
}
