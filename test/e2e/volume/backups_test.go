package volume_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// TestBackupsOutliveTheSwarm backs up a worker's volume to an SFTP server. It restores it after a mistake, and into a
// new swarm after both nodes are lost.
func TestBackupsOutliveTheSwarm(t *testing.T) {
	const server, manager, worker, fresh = 1, 2, 3, 4
	need.Programs(t, "restic")

	lt := e2e.NewLabWith(t, lab.Options{Nodes: 4, Off: true}).BootSSH(server)
	dir, address := e2e.LaptopDir(lt.Lab), "sftp:root@"+lt.Host(server).Addr+":"+filepath.Join(lt.Host(server).Data,
		"repo")
	for _, n := range []int{manager, worker, fresh} {
		if err := lt.Start(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}

	for _, n := range []int{manager, fresh} {
		lt.CLI(n, "swarm", "init", "--advertise-addr", lt.Host(n).Addr)
		lt.CLI(n, "secret", "create", "key", dir+"/key")
	}

	token := lt.CLI(manager, "swarm", "join-token", "-q", "worker")
	lt.CLI(worker, "swarm", "join", "--token", token, lt.Host(manager).Addr+":2377")
	lt.CLI(manager, "backup", "create", "--key-secret", "key", "offsite", address)
	lt.WriteFile("password", []byte("\uFEFF"+lt.CLI(manager, "backup", "password", "offsite")+"\r\n"))
	lt.WantRefusal(manager, []string{"backup repository offsite"}, "secret", "rm", "key")

	createDiary(lt, manager, worker, ",volume-label=shoal.backup=offsite @every 24h,"+
		"volume-label=shoal.before=echo dumped >/data/dump; chown 70 /data")
	lt.WaitFor(3*time.Minute, "the first backup is tested", func(context.Context) error {
		out := lt.CLI(manager, "volume", "ls", "--swarm", "--format", "{{.Backup.Tested.At.IsZero}} {{.Backup}}")
		if !strings.HasPrefix(out, "false") {
			return fmt.Errorf("backups: %s", out)
		}
		return nil
	})

	lt.CLI(worker, "exec", lt.CLI(worker, "ps", "-q"), "rm", "/data/dump")
	lt.CLI(manager, "volume", "restore", "--yes", "--at", time.Now().Format(time.DateOnly), "diary")
	waitForDump(lt, worker)
	lt.CLI(worker, "volume", "inspect", "diary@1")

	for _, n := range []int{manager, worker} {
		if err := lt.Kill(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}

	lt.CLI(fresh, "backup", "create", "--key-secret", "key", "--password-file", dir+"/password", "old", address)
	lt.CLI(fresh, "volume", "restore", "--to", lt.Host(fresh).Name, "diary")
	createDiary(lt, fresh, fresh, "")
	waitForDump(lt, fresh)

	lt.Run("rm key && ssh-keygen -q -t ed25519 -N '' -f key") // sshd reads its host key for each connection
	lt.WantRefusal(fresh, []string{"--new-host-key"}, "backup", "ls", "old")
	lt.CLI(fresh, "backup", "update", "--new-host-key", "old")
}

func createDiary(lt e2e.Laptop, via, on int, mountOptions string) {
	lt.CLI(via, "service", "create", "--detach", "--name", "diary", "--stop-grace-period", "0s",
		"--constraint", "node.hostname=="+lt.Host(on).Name,
		"--mount", "src=diary,dst=/data"+mountOptions, "busybox:latest", "sleep", "1000")
}

func waitForDump(lt e2e.Laptop, n int) {
	lt.WaitFor(time.Minute, "a task has the restored data", func(context.Context) error {
		out, err := lt.TryCLI(n, "exec", lt.CLI(n, "ps", "-q"), "sh", "-c", "cat /data/dump; stat -c %u /data")
		if err == nil && out != "dumped\n70" {
			return fmt.Errorf("it has %q", out)
		}
		return err
	})
}
