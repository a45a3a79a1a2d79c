package upkeep

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/restore"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// A backup starts with backupMagic and ends with the SHA-256 digest of the preceding bytes; see internal/cluster/store.
const backupMagic = "SHOALBK1"

func newBackupCommand(dockerCLI command.Cli) *cobra.Command {
	var place string
	var withImages bool
	cmd := &cobra.Command{
		Use:   "backup FILE|-|--to PLACE",
		Short: "Save the cluster state to a file or a backup repository",
		Long: `Save the cluster state to a file: services, networks, secrets, configs, nodes,
settings, tokens and the certificate authority. The command works on any
manager and does not interrupt the swarm. Both the daemon and the client
verify the backup by reading it back.

The file is not encrypted and holds the swarm's private keys and every secret.
Only its owner can read it. A backup in a repository (--to) is encrypted.

With --with-images, the services' images that exist only in the swarm are
saved to FILE.images. A backup in a repository always includes these images.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if place != "" {
				return cli.NoArgs(cmd, args)
			}
			return cli.ExactArgs(1)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if place != "" {
				return runBackupTo(cmd.Context(), dockerCLI, place)
			}
			return runBackup(cmd.Context(), dockerCLI, args[0], withImages)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringVar(&place, "to", "", "Save to this backup `repository` instead of a file")
	cmd.Flags().BoolVar(&withImages, "with-images", false, "Also save the swarm's images, to FILE.images")
	return cmd
}

func runBackupTo(ctx context.Context, dockerCLI command.Cli, place string) error {
	// The images go first, so that restic's "latest" is the records. These are saved whatever becomes of the images.
	imagesErr := backUpImagesTo(ctx, dockerCLI, place)

	var out shoalapi.Created
	path := shoalapi.PathPlaceSwarm.For(place)
	if _, err := daemon.DoJSON(ctx, dockerCLI, http.MethodPost, path, daemon.MaxShortResponse, &out); err != nil {
		return err
	}

	fmt.Fprintf(dockerCLI.Out(), "Swarm backed up to %s as %.8s, for shoal swarm restore --place\n", place, out.ID)
	return imagesErr
}

func runBackup(ctx context.Context, dockerCLI command.Cli, file string, withImages bool) error {
	if file == "-" && withImages {
		return errors.New("--with-images writes a second file, FILE.images: name a file instead of -")
	}
	if file == "-" && dockerCLI.Out().IsTerminal() {
		return errors.New("cowardly refusing to save to a terminal. Name a file or redirect")
	}

	resp, err := daemon.Do(ctx, dockerCLI, http.MethodPost, shoalapi.PathSwarmBackup, "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	daemon.WarnIfStale(ctx, dockerCLI, resp)

	if dryrun.IsActive(dockerCLI) {
		if withImages {
			dryrun.Note(dockerCLI, "The images that only the swarm has would be saved to "+file+".images.")
		}
		return nil
	}
	if file == "-" {
		if err := checkBackup(io.TeeReader(resp.Body, dockerCLI.Out())); err != nil {
			return err
		}

		warnOfImagesLeftOut(ctx, dockerCLI)
		return nil
	}

	size, err := writeBackup(file, resp.Body, checkBackup)
	if err != nil {
		return err
	}

	fmt.Fprintf(dockerCLI.Out(), "Swarm backed up to %s (%s)\n", file, units.HumanSize(float64(size)))
	fmt.Fprintln(dockerCLI.Err(), "WARNING: the file holds the swarm's private keys and secrets and is not encrypted")
	if withImages {
		return backUpImages(ctx, dockerCLI, file+".images")
	}

	warnOfImagesLeftOut(ctx, dockerCLI)
	return nil
}

// writeBackup writes a backup to a temporary file, verifies it by reading it back, and only then renames it to file.
func writeBackup(file string, from io.Reader, check func(io.Reader) error) (size int64, err error) {
	f, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+".*") // 0600
	if err != nil {
		return 0, err
	}
	defer func() {
		if err != nil {
			f.Close()
			os.Remove(f.Name())
		}
	}()

	size, err = io.Copy(f, from)
	if err != nil {
		return 0, fmt.Errorf("the backup was cut off: %w", err)
	}
	if err := f.Sync(); err != nil {
		return 0, err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return 0, err
	}
	if err := check(f); err != nil {
		return 0, err
	}
	if err := f.Close(); err != nil { // Windows cannot rename an open file
		return 0, err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return 0, err
	}

	if runtime.GOOS == "windows" { // which cannot sync a directory
		return size, nil
	}

	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return 0, err
	}

	return size, errors.Join(dir.Sync(), dir.Close())
}

// checkBackup reads a whole backup and verifies its magic and digest.
func checkBackup(r io.Reader) error {
	var (
		sum  = sha256.New()
		tail []byte // the last bytes read, which may be the digest
		buf  = make([]byte, 64<<10)
		head []byte
	)
	for {
		n, err := r.Read(buf)
		if len(head) < len(backupMagic) {
			head = append(head, buf[:min(n, len(backupMagic)-len(head))]...)
		}

		tail = append(tail, buf[:n]...)
		if over := len(tail) - sha256.Size; over > 0 {
			sum.Write(tail[:over])
			tail = append(tail[:0], tail[over:]...)
		}

		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("the backup was cut off: %w", err)
		}
	}

	switch {
	case string(head) != backupMagic:
		return errors.New("it is not a backup of a swarm")
	case !bytes.Equal(tail, sum.Sum(nil)):
		return errors.New("the backup is cut off or damaged: its digest does not match its content")
	}

	return nil
}

type restoreOptions struct {
	advertise, listen, dataPath string
	yes                         bool
}

func newRestoreCommand(dockerCLI command.Cli) *cobra.Command {
	var o restoreOptions
	var fromPlace restore.Run
	cmd := &cobra.Command{
		Use:   "restore [OPTIONS] --place ADDRESS|FILE",
		Short: "Restore a swarm from a backup",
		Long: `Restore a swarm from a backup, with this node as its only manager. The node
must not be part of a swarm.

With --place, Shoal restores the cluster state, images and volumes from a
backup repository, and this node replaces all the old machines. If the command
is interrupted, run it again. To restore onto several machines, use 'shoal up
--restore'.

A FILE holds only the cluster state. The old managers are listed as workers
until they join again. The old workers remain members if this node has the
address of a manager that they know. Do not restore while the old swarm is
still running: you would have two swarms.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("place") {
				return cli.NoArgs(cmd, args)
			}
			return cli.ExactArgs(1)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := fromPlace.ReadOptions(dockerCLI); err != nil {
				return err
			}
			if fromPlace.IsWanted() {
				return runRestoreFromPlace(cmd.Context(), dockerCLI, &fromPlace, o)
			}
			return runRestore(cmd.Context(), dockerCLI, args[0], o)
		},
		Annotations:           map[string]string{"version": "1.24", "swarm": ""}, // does not require a swarm
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.StringVar(&o.advertise, "advertise-addr", "", `Advertised address (format: "<ip|interface>[:port]")`)
	f.StringVar(&o.listen, "listen-addr", "0.0.0.0:2377", `Listen address (format: "<ip|interface>[:port]")`)
	f.StringVar(&o.dataPath, "data-path-addr", "",
		`Address or interface to use for data path traffic (format: "<ip|interface>")`)
	f.BoolVarP(&o.yes, "yes", "y", false, "Do not ask for confirmation")
	fromPlace.AddFlags(f, "place")
	return cmd
}

func runRestoreFromPlace(ctx context.Context, dockerCLI command.Cli, r *restore.Run, o restoreOptions) error {
	s, err := restore.FetchStatus(ctx, dockerCLI)
	if err != nil {
		return err
	}

	if s.Restore != nil && !dryrun.IsActive(dockerCLI) {
		if err := r.CheckContinues(s.Restore); err != nil {
			return fmt.Errorf("%s: %w", s.Machine.Hostname, err)
		}
		return r.Watch(ctx, dockerCLI)
	}

	if err := restore.CheckCloudStack(ctx, dockerCLI); err != nil {
		return err
	}

	r.Request.AdvertiseAddr, r.Request.ListenAddr, r.Request.DataPathAddr = o.advertise, o.listen, o.dataPath
	plan, err := r.Plan(ctx, dockerCLI, []cluster.RestoreMachine{s.Machine})
	if err != nil {
		return err
	}

	if dryrun.IsActive(dockerCLI) { // which discards the standard output
		fmt.Fprint(dockerCLI.Err(), plan)
		dryrun.Note(dockerCLI, "Not checked: whether the backups of images and volumes are intact. --drill tries that.")
		return nil
	}

	fmt.Fprint(dockerCLI.Out(), plan)
	if !o.yes {
		if err := volume.Confirm(ctx, dockerCLI, r.Question()); err != nil {
			return err
		}
	}

	if err := r.Begin(ctx, dockerCLI); err != nil {
		return err
	}
	return r.Watch(ctx, dockerCLI)
}

func runRestore(ctx context.Context, dockerCLI command.Cli, file string, o restoreOptions) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()

	if err := checkBackup(f); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}

	q := url.Values{"advertise": {o.advertise}, "listen": {o.listen}, "datapath": {o.dataPath}}
	path := shoalapi.PathSwarmRestore + "?" + q.Encode()
	resp, err := daemon.Do(ctx, dockerCLI, http.MethodPost, path, shoalapi.MediaTypeBackup, f)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	var id string
	if err := json.NewDecoder(io.LimitReader(resp.Body, daemon.MaxShortResponse)).Decode(&id); err != nil {
		return fmt.Errorf("reading the daemon's response: %w", err)
	}

	fmt.Fprintf(dockerCLI.Out(), "Swarm restored: current node (%s) is now its only manager.\n\n"+
		"To add a manager, run 'shoal swarm join-token manager' and follow the instructions.\n"+
		"The old keys still work. After a break-in, run 'shoal swarm rotate-keys'.\n", id)
	return nil
}
