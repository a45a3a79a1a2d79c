package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/lab"
)

const (
	// A mounted folder has largeFolder files of mountedFileSize bytes, or a tenth as many.
	largeFolder     = 20_000
	mountedFileSize = 10_000

	// An import has that folder, and importedFiles files of importedFileSize bytes: 5 GB in all.
	importedFiles    = 24
	importedFileSize = 200_000_000
	// linkRate is that of a gigabit link, in bytes a second.
	linkRate = 125_000_000
)

// measureChangedFile measures the deploy of one changed file in a ./ mount.
func measureChangedFile(ctx context.Context, tb *testbed, r *Report, run int) error {
	link, err := startLink(ctx, "unix", filepath.Join(tb.host(1).Run, "link.sock"), tb.host(1).Socket, rate.Inf)
	if err != nil {
		return err
	}
	defer link.close()

	for _, mode := range []string{"ro", "rw"} {
		cpu := map[int]time.Duration{}
		for _, count := range []int{largeFolder / 10, largeFolder} {
			name := fmt.Sprintf("%s%d-%d", mode, count, run)
			if err := tb.writeMountingProject(name, mode, count); err != nil {
				return err
			}

			// The first change of a writable folder also pays for the first checkpoint, which later ones share.
			var spent cost
			var before, after syscall.Statfs_t
			for change := range 3 {
				if err := tb.writeAppFile(name+"/0/changed", fmt.Sprint(change)); err != nil {
					return err
				}

				syscall.Sync()
				link.sent.Store(0)
				if err := syscall.Statfs(tb.host(1).Data, &before); err != nil {
					return err
				}

				spent, err = tb.measureCost(func() error { return tb.runInApp(ctx, tb.deployOver(link)...) })
				if err != nil {
					return err
				}
			}

			syscall.Sync()
			if err := syscall.Statfs(tb.host(1).Data, &after); err != nil {
				return err
			}

			cpu[count] = spent.machine
			figure := fmt.Sprintf("one changed file of %d, %s: ", count, mode)
			r.record(figure+"sent", "kB", float64(link.sent.Load())/1e3)
			r.record(figure+"disk added", "MB", float64(int64(before.Bfree-after.Bfree)*after.Bsize)/1e6)
			r.record(figure+"CPU of the machine", "ms", ms(spent.machine))
			if err := tb.runInApp(ctx, tb.ownClient(), "compose", "down", "--yes"); err != nil {
				return err
			}
		}
		r.record(fmt.Sprintf("one changed file, %s: CPU, to that of a tenth of the files", mode), "",
			cpu[largeFolder].Seconds()/cpu[largeFolder/10].Seconds())
	}
	return nil
}

// deployOver returns the command of a deploy over a link. The lab lies in a folder that Git ignores.
func (tb *testbed) deployOver(l *link) []string {
	return []string{tb.ownClient(), "--host", "unix://" + l.address(), "deploy", "--allow", "untracked"}
}

// writeMountingProject writes a project whose one service mounts a new folder with that many files.
func (tb *testbed) writeMountingProject(name, mode string, count int) error {
	for i := range count {
		file := filepath.Join(tb.appDir(), name, fmt.Sprint(i/100), fmt.Sprint(i))
		if err := writeNoise(file, mountedFileSize); err != nil {
			return err
		}
	}

	return tb.writeAppFile("compose.yaml", fmt.Sprintf(`name: %s
services:
  web: {image: %s/%s, volumes: ["./%[1]s:/files:%[4]s"], deploy: {update_config: {monitor: 1s}}}
`, name, lab.Registry, helloImage, mode))
}

// writeNoise writes a file that cannot be compressed, and that is old enough for the client to remember its hash.
func writeNoise(file string, size int64) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}

	out, err := os.Create(file)
	if err != nil {
		return err
	}

	var seed [32]byte
	copy(seed[:], file[max(0, len(file)-len(seed)):])
	_, err = io.CopyN(out, rand.NewChaCha8(seed), size)
	return errors.Join(err, out.Close(), os.Chtimes(file, time.Time{}, time.Now().Add(-time.Hour)))
}

// measureImport measures the first deploy of a large folder beside rsync, over the same gigabit link.
func measureImport(ctx context.Context, tb *testbed, r *Report, run int) error {
	name := fmt.Sprint("import", run)
	folder := filepath.Join(tb.appDir(), name)
	defer os.RemoveAll(folder)

	if err := tb.writeMountingProject(name, "rw", largeFolder); err != nil {
		return err
	}
	for i := range importedFiles {
		if err := writeNoise(filepath.Join(folder, fmt.Sprint("large", i)), importedFileSize); err != nil {
			return err
		}
	}

	syscall.Sync()
	peer, err := tb.timeRsync(ctx, folder)
	if err != nil {
		return err
	}

	link, err := startLink(ctx, "unix", filepath.Join(tb.host(1).Run, "link.sock"), tb.host(1).Socket, linkRate)
	if err != nil {
		return err
	}
	defer link.close()

	command := tb.deployOver(link)
	deploy := exec.CommandContext(ctx, command[0], command[1:]...)
	deploy.Dir = tb.appDir()
	began := time.Now()
	if out, err := deploy.CombinedOutput(); err != nil {
		return fmt.Errorf("deploy: %w: %s", err, out)
	}

	own := time.Since(began)
	daemon, err := tb.daemonPSS(1)
	r.record("first deploy of 5 GB", "s", own.Seconds())
	r.record("rsync -a of the same", "s", peer.Seconds())
	r.record("first deploy of 5 GB, to rsync", "", own.Seconds()/peer.Seconds())
	r.record("… the client's peak memory", "MB", float64(deploy.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)/1e3)
	r.record("… the daemon's memory afterwards", "MB", daemon)
	return cmp.Or(err, tb.runInApp(ctx, tb.ownClient(), "compose", "down", "--yes"))
}

// timeRsync returns how long rsync takes to copy a folder, until the copy is on the disk.
func (tb *testbed) timeRsync(ctx context.Context, folder string) (time.Duration, error) {
	target := folder + "-copy"
	defer os.RemoveAll(target)

	config := fmt.Sprintf("use chroot = no\nuid = 0\ngid = 0\n[copy]\npath = %s\nread only = no\n", target)
	if err := errors.Join(os.Mkdir(target, 0o755), tb.writeAppFile("rsyncd.conf", config)); err != nil {
		return 0, err
	}

	// Given a connection as its input, rsync serves that one.
	server, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}

	var serving sync.WaitGroup
	defer serving.Wait()
	defer server.Close()
	serving.Go(func() {
		conn, err := server.Accept()
		if err != nil {
			return
		}
		defer conn.Close()

		daemon := exec.CommandContext(ctx, "rsync", "--daemon", "--config", filepath.Join(tb.appDir(), "rsyncd.conf"))
		if socket, err := conn.(*net.TCPConn).File(); err == nil {
			defer socket.Close()
			daemon.Stdin, daemon.Stdout = socket, socket
			_ = daemon.Run() // its client reports a failure
		}
	})

	link, err := startLink(ctx, "tcp", "127.0.0.1:0", server.Addr().String(), linkRate)
	if err != nil {
		return 0, err
	}
	defer link.close()

	began := time.Now()
	err = tb.runInApp(ctx, "rsync", "-a", folder+"/", "rsync://"+link.address()+"/copy")
	syscall.Sync() // as a deploy does
	return time.Since(began), err
}

// link passes connections on, and limits and counts what clients send.
type link struct {
	listener net.Listener
	limiter  *rate.Limiter
	sent     atomic.Int64
	passing  sync.WaitGroup
}

// linkBurst is how many bytes a link takes at once.
const linkBurst = 1 << 20

func startLink(ctx context.Context, network, address, target string, limit rate.Limit) (*link, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, network, address)
	if err != nil {
		return nil, err
	}

	l := &link{listener: listener, limiter: rate.NewLimiter(limit, linkBurst)}
	l.passing.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			l.passing.Go(func() { l.pass(ctx, client, network, target) })
		}
	})
	return l, nil
}

func (l *link) address() string { return l.listener.Addr().String() }

func (l *link) close() {
	l.listener.Close()
	l.passing.Wait()
}

func (l *link) pass(ctx context.Context, client net.Conn, network, target string) {
	defer client.Close()

	server, err := new(net.Dialer).DialContext(ctx, network, target)
	if err != nil {
		return
	}
	defer server.Close()

	l.passing.Go(func() {
		_, _ = io.Copy(client, server) // it ends with either side
		client.Close()
	})

	for buffer := make([]byte, linkBurst); err == nil; {
		var n int
		n, err = client.Read(buffer)
		if err == nil {
			l.sent.Add(int64(n))
			err = l.limiter.WaitN(ctx, n)
		}
		if err == nil {
			_, err = server.Write(buffer[:n])
		}
	}
}
