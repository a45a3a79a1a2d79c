package lab_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// TestBackupsOutliveTheSwarm backs up a worker's volume to an SFTP server. It restores it after a mistake, and into a
// new swarm after both nodes are lost.
func TestBackupsOutliveTheSwarm(t *testing.T) {
	const server, manager, worker, fresh = 1, 2, 3, 4
	need.Programs(t, "restic")

	lt := newTestLabWith(t, lab.Options{Nodes: 4, Off: true}).bootSSH(server)
	dir, address := laptopDir(lt.Lab), "sftp:root@"+lt.Host(server).Addr+":"+filepath.Join(lt.Host(server).Data, "repo")
	for _, n := range []int{manager, worker, fresh} {
		if err := lt.Start(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}

	for _, n := range []int{manager, fresh} {
		lt.shoal(n, "swarm", "init", "--advertise-addr", lt.Host(n).Addr)
		lt.shoal(n, "secret", "create", "key", dir+"/key")
	}

	token := lt.shoal(manager, "swarm", "join-token", "-q", "worker")
	lt.shoal(worker, "swarm", "join", "--token", token, lt.Host(manager).Addr+":2377")
	lt.shoal(manager, "backup", "create", "--key-secret", "key", "offsite", address)
	lt.writeFile("password", []byte("\uFEFF"+lt.shoal(manager, "backup", "password", "offsite")+"\r\n"))
	lt.wantRefusal(manager, []string{"backup repository offsite"}, "secret", "rm", "key")

	lt.createDiary(manager, worker, ",volume-label=shoal.backup=offsite @every 24h,"+
		"volume-label=shoal.before=echo dumped >/data/dump; chown 70 /data")
	lt.waitFor(3*time.Minute, "the first backup is tested", func(context.Context) error {
		out := lt.shoal(manager, "volume", "ls", "--swarm", "--format", "{{.Backup.Tested.At.IsZero}} {{.Backup}}")
		if !strings.HasPrefix(out, "false") {
			return fmt.Errorf("backups: %s", out)
		}
		return nil
	})

	lt.shoal(worker, "exec", lt.shoal(worker, "ps", "-q"), "rm", "/data/dump")
	lt.shoal(manager, "volume", "restore", "--yes", "--at", time.Now().Format(time.DateOnly), "diary")
	lt.waitForDump(worker)
	lt.shoal(worker, "volume", "inspect", "diary@1")

	for _, n := range []int{manager, worker} {
		if err := lt.Kill(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}

	lt.shoal(fresh, "backup", "create", "--key-secret", "key", "--password-file", dir+"/password", "old", address)
	lt.shoal(fresh, "volume", "restore", "--to", lt.Host(fresh).Name, "diary")
	lt.createDiary(fresh, fresh, "")
	lt.waitForDump(fresh)

	lt.run("rm key && ssh-keygen -q -t ed25519 -N '' -f key") // sshd reads its host key for each connection
	lt.wantRefusal(fresh, []string{"--new-host-key"}, "backup", "ls", "old")
	lt.shoal(fresh, "backup", "update", "--new-host-key", "old")
}

func (lt laptop) createDiary(via, on int, mountOptions string) {
	lt.shoal(via, "service", "create", "--detach", "--name", "diary", "--stop-grace-period", "0s",
		"--constraint", "node.hostname=="+lt.Host(on).Name,
		"--mount", "src=diary,dst=/data"+mountOptions, "busybox:latest", "sleep", "1000")
}

func (lt laptop) waitForDump(n int) {
	lt.waitFor(time.Minute, "a task has the restored data", func(context.Context) error {
		out, err := lt.tryShoal(n, "exec", lt.shoal(n, "ps", "-q"), "sh", "-c", "cat /data/dump; stat -c %u /data")
		if err == nil && out != "dumped\n70" {
			return fmt.Errorf("it has %q", out)
		}
		return err
	})
}
