package volume_test

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

// diaryLab has a swarm on host 1, whose service is pinned there and has a volume. The place is a folder of the laptop.
type diaryLab struct{ e2e.Laptop }

func newDiaryLab(tl *e2e.TestLab, megabytes string) diaryLab {
	need.Programs(tl.T, "restic")
	d := diaryLab{e2e.Laptop{TestLab: tl}}
	d.WriteFile("password", []byte("open sesame\n"))
	d.Run(`ln -sf "$ROOT/bin/shoal" .`)

	d.CLI(1, "swarm", "init", "--advertise-addr", d.Host(1).Addr)
	d.CLI(1, "node", "update", "--label-add", "disk=ssd", "node1")
	createDiary(d.Laptop, 1, 1, "")
	d.WaitRunning(1, "diary", 1, time.Minute)
	d.Run(d.on(1) + "exec diary.1 sh -c 'echo dumped >/data/dump; chown 70 /data; " +
		"dd if=/dev/urandom of=/data/bulk bs=1M count=" + megabytes + "'")
	return d
}

// on returns the beginning of a command to host n.
func (d diaryLab) on(n int) string { return "shoal -H unix://" + d.Host(n).Socket + " " }

// protect backs everything up. Without a retention, no prune changes or locks the place afterwards.
func (d diaryLab) protect() {
	d.Run(d.on(1)+"backup create --all --keep all --password-file password far $PWD/place", "own disk")
	d.WaitSaved(1)
}

func (d diaryLab) restoreOn(n int) string {
	return d.on(n) + "swarm restore --yes --place $PWD/place --password-file password --advertise-addr " + d.Host(n).Addr
}

func (d diaryLab) listPlace() string {
	return d.Run("find place -printf '%p %s %T@\\n' | sort | cksum")
}

// TestRestoreMeetsTrouble has the refusals, a damaged pack, an old swarm that returns, and an earlier time.
func TestRestoreMeetsTrouble(t *testing.T) {
	d := newDiaryLab(e2e.NewLab(t, 3), "30")
	d.Expect(1, d.on(1)+"backup status", "no backup", " backup create --all")
	d.Run(d.on(1)+"doctor | grep -A2 backups", " backup status")
	d.protect()
	d.Expect(1, d.on(1)+"backup status", "own disk")

	early := time.Now()
	d.Expect(1, d.restoreOn(2), "node1 still answers")
	d.Expect(1, d.restoreOn(1), "already part of a swarm")

	d.Run("echo late | " + d.on(1) + "secret create late -")
	d.WaitSaved(1)
	d.Check(d.Kill(t.Context(), 1))

	d.Expect(1, "echo wrong | "+d.restoreOn(2)+" --password-file -", "another password")
	d.Expect(1, d.restoreOn(2)+" --place $PWD/nothing", "cannot open the backup repository")
	d.Expect(1, d.restoreOn(2)+" --at 2001-01-01", "no cluster state for that --at")
	d.Expect(1, d.restoreOn(2)+" --yes=false", "Restore? [y/N]", "nothing was changed")
	d.Run(d.restoreOn(2)+" --dry-run", "volume diary", "disk=ssd shoal.meets=node.hostname==node1")

	d.Run(`p=$(ls -S place/data/*/* | head -1); echo $p >damaged; cp $p pack; ` +
		`dd if=/dev/zero of=$p bs=1k seek=9 count=1 conv=notrunc`)
	d.Expect(1, d.restoreOn(2), "volume diary cannot be restored", "No task has started")
	if tasks := d.CLI(2, "service", "ps", "-q", "diary"); tasks != "" {
		t.Fatalf("there are tasks before the data is back: %s", tasks)
	}

	d.Run("cp pack $(cat damaged) && "+d.restoreOn(2), "1 of 1 service up")
	waitForDump(d.Laptop, 2)
	d.CLI(2, "secret", "inspect", "late")
	d.CLI(2, "volume", "backup", "diary")
	d.WaitSaved(2)
	d.Expect(1, d.restoreOn(3)+" --at "+early.Format(time.RFC3339), "node2 still answers")
	d.Check(d.Kill(t.Context(), 2))

	place := d.listPlace()
	d.Check(d.Start(t.Context(), 1))
	d.WaitLeader(1, time.Minute)
	d.WaitRunning(1, "diary", 1, time.Minute)
	d.Expect(1, d.on(1)+"volume backup diary", "restored on other machines")
	d.Expect(1, d.on(1)+"swarm backup --to far", "restored on other machines")
	if d.listPlace() != place {
		t.Error("the old swarm has written to the place")
	}

	d.Run(d.on(1) + "backup update --take-back far && " + d.on(1) + "volume backup diary")
	d.Check(d.Kill(t.Context(), 1))
	d.Run(d.restoreOn(3)+" --at "+early.Format(time.RFC3339), "1 of 1 service up")
	d.WantRefusal(3, []string{"late"}, "secret", "inspect", "late")
}

// TestRestoreSurvivesKills cuts the power at each step of a restore onto one machine, and repeats the command.
func TestRestoreSurvivesKills(t *testing.T) {
	d := newDiaryLab(e2e.NewLab(t, 2), "200")
	d.protect()
	d.Check(d.Kill(t.Context(), 1))

	for _, step := range []string{"MACHINE", "Fetching the cluster state", "Fetching diary", "Starting diary"} {
		killAt(d.Laptop, d.restoreOn(2), step)
		d.Check(d.Kill(t.Context(), 2))
		d.Check(d.Start(t.Context(), 2))
	}

	d.Run(d.restoreOn(2), "1 of 1 service up")
	waitForDump(d.Laptop, 2)
}

// TestUpRestoreSurvivesKills kills the client at each step of a restore onto two machines. A third is too small.
func TestUpRestoreSurvivesKills(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 4, Off: true}).BootBare(4)
	lt.Run("shoal up" + targets(lt, 1) + " && shoal swarm leave --force")
	d := newDiaryLab(lt.TestLab, "100")
	d.protect()
	d.Check(d.Kill(t.Context(), 1))

	up := "shoal up --yes --from machines --password-file password --restore $PWD/place"
	d.OnMachine(4, "mount -t tmpfs -o size=80m tmpfs /var/lib/shoal")
	d.Expect(1, up+" --force"+targets(d.Laptop, 4), "the disk of node4 is too small")

	up += targets(d.Laptop, 2, 3)
	for _, step := range []string{"Installing", "Fetching the", "created|already a", "joined as", "Going on"} {
		killAt(d.Laptop, up, step)
	}

	d.Run(up, "1 of 1 service up")
	d.Run("shoal exec diary.1 cat /data/dump", "dumped")
}

// killAt runs a command, and kills it once it has printed a matching line or ended.
func killAt(lt e2e.Laptop, command, pattern string) {
	ctx, cancel := context.WithTimeout(lt.T.Context(), e2e.LaptopTimeout)
	defer cancel()

	cmd := lt.ShellCommand(ctx, "exec "+command+" 2>&1")
	out, err := cmd.StdoutPipe()
	lt.Check(err)
	lt.Check(cmd.Start())

	last := ""
	for lines := bufio.NewScanner(out); !regexp.MustCompile(pattern).MatchString(last) && lines.Scan(); {
		last = lines.Text()
	}

	cancel()
	lt.T.Logf("%v after %q", cmd.Wait(), last)
}

// TestADrillReachesNothing gives a swarm ways to reach the outside client. Its drill must send no packet to any host
// but the registry.
func TestADrillReachesNothing(t *testing.T) {
	const spare = 4 // the lab's names lead to the first three hosts
	d := newDiaryLab(e2e.NewLab(t, spare), "1")
	calls, target := d.serveOutside(), "http://"+lab.ClientAddr+":8099"
	d.Run("set -e; s='" + d.on(1) + "'; url=" + target + `
		create="$s service create --detach --stop-grace-period 0s"; call="while :; do timeout 2 wget -qO- $url; sleep 1; done"
		$create --name caller --label shoal.http=` + e2e.EdgeSite + `=80 --log-driver gelf \
			--log-opt gelf-address=udp://` + lab.ClientAddr + `:8099 busybox:latest sh -c "echo up; $call"
		$create --name on-host --network host busybox:latest sh -c "$call"
		$create --name cron --mode replicated-job --label 'shoal.schedule=@every 10s' busybox:latest true
		echo $url | $s secret create url -; $s alert receiver create hook --heartbeat --url-secret url
		$s swarm update --floating-address 198.18.0.200`)
	d.EnableEdge(1)
	d.protect()
	if calls.Load() == 0 {
		t.Fatal("the real swarm has not called, so the drill's silence would prove nothing")
	}

	registry, port, _ := net.SplitHostPort(lab.Registry)
	d.Check(d.Command(t.Context(), spare, "nft",
		fmt.Sprintf("table ip drill { chain out { type filter hook postrouting "+
			"priority 500; ip daddr %s tcp dport %s accept; oifname eth0 counter; }; }", registry, port)).Run())

	place := d.listPlace()
	d.Expect(1, d.restoreOn(spare)+" --drill", "3 of 4 services up", "the host's network could lead outside", "It took")
	d.Expect(1, d.on(spare)+"exec caller.1 timeout 5 wget -qO- "+target)
	d.Expect(1, d.on(spare)+"volume backup diary", "drill")
	d.Expect(1, d.on(spare)+"swarm backup --to far", "drill")
	d.Expect(1, d.restoreOn(spare), "stays one")
	d.CLI(spare, "service", "update", "--detach", "--label-add", "shoal.http=other.example.test=80", "caller")

	// Three runs of the real swarm's schedule give the drill's loops their time.
	countRuns := func(n int) string {
		return d.CLI(n, "service", "inspect", "-f", "{{.JobStatus.JobIteration.Index}}", "cron")
	}
	runs, seen := countRuns(spare), map[string]bool{}
	d.WaitFor(3*time.Minute, "the real schedule runs", func(context.Context) error {
		if seen[countRuns(1)] = true; len(seen) <= 3 {
			return fmt.Errorf("runs: %v", seen)
		}
		return nil
	})

	out, err := d.Command(t.Context(), spare, "sh", "-c", "nft list table ip drill; ip address show eth0").Output()
	if err != nil || !strings.Contains(string(out), "packets 0 ") || strings.Contains(string(out), "198.18.0.200") {
		t.Errorf("the drill has sent packets or taken the floating address: %v\n%s", err, out)
	}
	if countRuns(spare) != runs || d.listPlace() != place {
		t.Errorf("the drill has run a schedule (%s, then %s) or written to the place", runs, countRuns(spare))
	}
	d.CLI(1, "volume", "backup", "diary")
}

// serveOutside counts the requests to a port of the outside client.
func (d diaryLab) serveOutside() *atomic.Int32 {
	var calls atomic.Int32
	var listener net.Listener
	d.Check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		listener, err = net.Listen("tcp", lab.ClientAddr+":8099")
		return err
	}))

	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) })}
	go func() { _ = server.Serve(listener) }()
	d.T.Cleanup(func() { server.Close() })
	return &calls
}

// TestRestoreFigures times a restore from S3 up to the start of its tasks beside restic alone, over three links.
// SHOAL_DATA_MB is the volume's size in MB.
func TestRestoreFigures(t *testing.T) {
	d := newDiaryLab(e2e.NewLab(t, 4), strconv.Itoa(testsize.Megabytes(t, 100)))
	address := serveS3(d.Laptop)
	d.Run(d.on(1) + "secret create key place-key && " +
		d.on(1) + "backup create --all --keep all --key-secret key --password-file password far " + address)
	d.WaitSaved(1)
	d.Check(d.Kill(t.Context(), 1))
	d.Check(os.RemoveAll(d.Host(1).Data))

	for i, rate := range []string{"", "1gbit", "500mbit"} {
		n := i + 2
		d.Check(d.ImpairLink(t.Context(), n, lab.Impairment{Rate: rate}))
		d.Run("sync -f .")

		began := time.Now()
		d.Run("AWS_ACCESS_KEY_ID=lab AWS_SECRET_ACCESS_KEY=lab-secret ip netns exec " + d.Host(n).Namespace +
			` "$ROOT/bin/shoal-restic" -q --no-cache -p password restore --tag shoal latest --target plain -r ` + address)
		plain := time.Since(began)
		d.Run("sync -f .; rm -r plain; sync -f .; cat /proc/loadavg")

		idle, began := d.DaemonMemory(n, "VmHWM"), time.Now()
		killAt(d.Laptop, d.restoreOn(n)+" --key-file place-key --place "+address, "Starting diary")
		took := time.Since(began)
		t.Logf("%s: restic %.1f s, Shoal %.1f s, or %.2f times; the daemon's peak from %d to %d MB",
			cmp.Or(rate, "no limit"), plain.Seconds(), took.Seconds(), took.Seconds()/plain.Seconds(),
			idle>>10, d.DaemonMemory(n, "VmHWM")>>10)

		waitForDump(d.Laptop, n)
		d.WaitSaved(n)
		d.Check(d.Kill(t.Context(), n))
		d.Check(os.RemoveAll(d.Host(n).Data))
	}
}
