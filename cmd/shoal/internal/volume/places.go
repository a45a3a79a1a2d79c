package volume

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/textfile"
)

const (
	keySecretUsage  = "The `secret` with the S3, SSH or REST key"
	appendOnlyUsage = "Fail unless the REST server refuses to delete backups"
	// maxPasswordFileBytes is more than the daemon accepts.
	maxPasswordFileBytes = 64 << 10
)

func newPlacesCommand(dockerCLI command.Cli) *cobra.Command {
	parent := &cobra.Command{
		Use:   "backup",
		Short: "Manage backups and backup repositories",
		Long: `Manage backups of your volumes, images and cluster state. In these commands,
PLACE is the name of a backup repository.

To restore a volume, run "shoal volume restore". To restore the whole swarm,
run "shoal up --restore".`,
		Args: cli.NoArgs,
		RunE: command.ShowHelp(dockerCLI.Err()),
	}
	parent.AddCommand(newPlaceCreateCommand(dockerCLI), newPlaceUpdateCommand(dockerCLI),
		newPlaceListCommand(dockerCLI), newPasswordCommand(dockerCLI), newPlaceRemoveCommand(dockerCLI),
		newStatusCommand(dockerCLI))

	for _, cmd := range parent.Commands() {
		cmd.Annotations = daemon.ManagerAnnotations()
		cmd.DisableFlagsInUseLine = true
	}

	// A prune needs no swarm. With an API version on its parent, the client would first ask a daemon.
	parent.Annotations = map[string]string{"swarm": "manager"}
	parent.AddCommand(newPruneCommand(dockerCLI))
	parent.DisableFlagsInUseLine = true
	return parent
}

func newPlaceCreateCommand(dockerCLI command.Cli) *cobra.Command {
	var req cluster.BackupPlaceRequest
	var passwordFile string
	cmd := &cobra.Command{
		Use:   "create [OPTIONS] PLACE ADDRESS",
		Short: "Add a backup repository",
		Long: `Add a backup repository named PLACE, in restic's format. Shoal backs up the
cluster state there, and the images that exist only in the swarm. With --all,
Shoal also backs up every volume.

  ADDRESS                         The secret of --key-secret holds
  s3:https://HOST/BUCKET[/PATH]   ID:SECRET
  sftp:USER@HOST:/PATH            a private SSH key without a passphrase
  sftp://USER@HOST:PORT//PATH     the same
  rest:https://HOST[/PATH]        USER:PASSWORD
  /PATH                           (none; all nodes must have it mounted)

If a REST server is append-only, an intruder in the swarm cannot delete the
backups. You then delete expired backups with "shoal backup prune".

To use the backups of another swarm, give their password with --password-file.`,
		Args: cli.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name, req.Address = args[0], args[1]
			return runPlaceCreate(cmd.Context(), dockerCLI, req, passwordFile)
		},
	}
	cmd.Flags().StringVar(&req.KeySecret, "key-secret", "", keySecretUsage)
	cmd.Flags().StringVar(&passwordFile, "password-file", "", "Read the password from this `file`, or - for STDIN")
	cmd.Flags().BoolVar(&req.AppendOnly, "append-only", false, appendOnlyUsage)
	addCoverFlags(cmd.Flags(), &req)
	return cmd
}

func addCoverFlags(f *pflag.FlagSet, req *cluster.BackupPlaceRequest) {
	setter := func(into **bool) func(string) error {
		return func(value string) error {
			on, err := strconv.ParseBool(value)
			*into = &on
			return err
		}
	}

	f.BoolFunc("all", "Back up the cluster state and all current and future volumes", setter(&req.All))
	f.BoolFunc("records", "Back up the cluster state and images (on for a new repository)", setter(&req.Records))
	f.StringVar(&req.Keep, "keep", "",
		"Retention for the cluster state, and for volumes added by --all (default 7d,4w,12m)")
}

func runPlaceCreate(
	ctx context.Context,
	dockerCLI command.Cli,
	req cluster.BackupPlaceRequest,
	file string,
) (err error) {
	req.Password, err = ReadSecretFile(dockerCLI.In(), file)
	if err != nil {
		return fmt.Errorf("--password-file: %w", err)
	}

	shown := "the one that you gave"
	if file == "" {
		req.Password = rand.Text()
		shown = req.Password
	}
	if err := putPlace(ctx, dockerCLI, shoalapi.PathPlaceCreate, req); err != nil {
		return err
	}

	fmt.Fprintf(dockerCLI.Out(), "\nKeep these outside the swarm. Without them, no backup can be read:\n"+
		"    Address:  %s\n    Password: %s\n", req.Address, shown)
	if req.KeySecret != "" {
		fmt.Fprintf(dockerCLI.Out(), "    Key:      the file from which you made the secret %s\n", req.KeySecret)
	}
	return nil
}

// ReadSecretFile returns the password in a file, trimmed as restic does it, or "" without a file. For the file "-" it
// reads from in.
func ReadSecretFile(in io.Reader, file string) (string, error) {
	if file == "" {
		return "", nil
	}

	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer f.Close()
		in = f
	}

	data, err := textfile.ReadAll(in, "the file", maxPasswordFileBytes)
	text := textfile.ToUTF8(data)
	if err == nil && !utf8.Valid(text) { // JSON would turn it into another password
		err = errors.New("save the file as UTF-8")
	}
	return strings.TrimSpace(string(text)), err
}

// ReadKeyFile is like [ReadSecretFile] for a storage key. It also converts line ends, which would change a password.
func ReadKeyFile(in io.Reader, file string) (string, error) {
	key, err := ReadSecretFile(in, file)
	return textfile.Decode([]byte(key)), err
}

func putPlace(ctx context.Context, dockerCLI command.Cli, path string, req cluster.BackupPlaceRequest) error {
	var result cluster.BackupPlaceResult
	if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, path, req, &result); err != nil {
		return err
	}

	if result.HostKey != req.HostKey {
		fmt.Fprintf(dockerCLI.Out(), "Trusting this host key from now on:\n%s\n", daemon.Printable(result.HostKey))
	}

	if result.Created {
		fmt.Fprintf(dockerCLI.Out(), "Backup repository %s is new and empty.\n", req.Name)
	} else {
		fmt.Fprintf(dockerCLI.Out(), "Opened the repository. To see its backups: shoal backup ls %s\n", req.Name)
	}

	if req.Retired {
		return nil
	}

	printCover(dockerCLI.Out(), req.Name, result.Cover)
	if result.AppendOnly {
		fmt.Fprintln(dockerCLI.Out(), "It is append-only. To delete expired backups, see: shoal backup prune --help")
	}
	if result.OwnDisk {
		fmt.Fprintln(dockerCLI.Err(), "WARNING: it is on the swarm's own disk, and would be lost with the machines")
	}
	printWarnings(dockerCLI.Err(), result.Warnings)
	return nil
}

func printCover(w io.Writer, place string, cover cluster.BackupCover) {
	if cover.Records {
		fmt.Fprintln(w, "The cluster state and images go there every night, and after each change.")
	} else {
		fmt.Fprintln(w, "To keep the cluster state and images there: shoal backup update --records", place)
	}

	if cover.All {
		fmt.Fprintln(w, "Volumes go there every night. To see which: shoal backup status")
	} else {
		fmt.Fprintln(w, "To back up every volume there: shoal backup update --all", place)
	}
}

func newPlaceUpdateCommand(dockerCLI command.Cli) *cobra.Command {
	var address, secret string
	var newHostKey, appendOnly bool
	var req cluster.BackupPlaceRequest
	cmd := &cobra.Command{
		Use:   "update [OPTIONS] PLACE",
		Short: "Change the settings of a backup repository",
		Long: `Change what is backed up to a repository, or how Shoal connects to the
repository. Nothing changes if Shoal cannot open the repository.

After --all=false, the volumes that --all has already added are still backed
up.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			spec, err := fetchPlace(cmd.Context(), dockerCLI, args[0])
			if err != nil {
				return err
			}

			spec.Address = cmp.Or(address, spec.Address)
			if cmd.Flags().Changed("key-secret") || strings.HasPrefix(spec.Address, "/") {
				spec.KeySecret = secret
			}
			if newHostKey || !strings.HasPrefix(spec.Address, "sftp:") {
				spec.HostKey = ""
			}
			if cmd.Flags().Changed("append-only") {
				spec.AppendOnly = appendOnly
			} else if spec.AppendOnly && !spec.UsesREST() {
				return errors.New("the new address is not append-only: to accept that, add --append-only=false")
			}

			req.BackupPlaceSpec = spec
			return putPlace(cmd.Context(), dockerCLI, shoalapi.PathPlaceUpdate, req)
		},
	}
	cmd.Flags().StringVar(&address, "address", "", "New address of the repository")
	cmd.Flags().StringVar(&secret, "key-secret", "", keySecretUsage)
	cmd.Flags().BoolVar(&appendOnly, "append-only", false, appendOnlyUsage)
	cmd.Flags().BoolVar(&newHostKey, "new-host-key", false, "Trust the SFTP server's current host key")
	cmd.Flags().BoolVar(&req.TakeBack, "take-back", false,
		"Resume backups from this swarm after it was restored elsewhere")
	cmd.Flags().BoolVar(&req.AcceptUnprotected, "accept-unprotected", false,
		"Stop reporting that the bucket has lost its versioning or object lock")
	addCoverFlags(cmd.Flags(), &req)
	return cmd
}

// fetchPlace returns the place with the name or, if that is empty, the only one.
func fetchPlace(ctx context.Context, dockerCLI command.Cli, name string) (none cluster.BackupPlaceSpec, err error) {
	var all []cluster.BackupPlaceSpec
	if _, err := daemon.GetJSON(ctx, dockerCLI, shoalapi.PathPlaces, &all); err != nil {
		return none, err
	}

	switch i := slices.IndexFunc(all, func(p cluster.BackupPlaceSpec) bool { return p.Name == name }); {
	case i >= 0:
		return all[i], nil
	case len(all) == 0:
		return none, errors.New("the swarm has no backup repository: add one with shoal backup create")
	case name != "":
		return none, fmt.Errorf("there is no backup repository %q: see shoal backup ls", name)
	case len(all) > 1:
		return none, errors.New("the swarm has several backup repositories: choose one with --from")
	}

	return all[0], nil
}

func newPlaceListCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS] [PLACE]",
		Aliases: []string{"list"},
		Short:   "List backup repositories, or the volume backups in a repository",
		Args:    cli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return daemon.PrintList(cmd.Context(), dockerCLI, shoalapi.PathPlaces, format, printPlaces)
			}
			path := shoalapi.PathPlaceBackups.For(args[0])
			return daemon.PrintList(cmd.Context(), dockerCLI, path, format, printBackups)
		},
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func printPlaces(w io.Writer, all []cluster.BackupPlaceSpec) {
	t := daemon.NewTable(w, 6, "PLACE", "ADDRESS", "KEY SECRET")
	for _, p := range all {
		fmt.Fprintf(t, "%s\t%s\t%s\n", p.Name, p.Address, cmp.Or(p.KeySecret, "-"))
	}
	_ = t.Flush() // w is a buffer
}

func newPasswordCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "password PLACE",
		Short: "Print the encryption password of a backup repository",
		Args:  cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var out shoalapi.PlacePassword
			path := shoalapi.PathPlacePassword.For(args[0])
			err := daemon.SendJSON(cmd.Context(), dockerCLI, http.MethodPost, path, nil, &out)
			if err == nil {
				_, err = fmt.Fprintln(dockerCLI.Out(), out.Password)
			}
			return err
		},
	}
}

func newPlaceRemoveCommand(dockerCLI command.Cli) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:     "rm [OPTIONS] PLACE",
		Aliases: []string{"remove"},
		Short:   "Forget a repository and its password, but keep its backups",
		Args:    cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := fetchPlace(cmd.Context(), dockerCLI, args[0])
			if err == nil && !yes {
				err = Confirm(cmd.Context(), dockerCLI,
					"The swarm will forget the password, without which no backup can be read.\n"+
						"To see it: shoal backup password "+args[0]+"\nGo on?")
			}
			if err != nil {
				return err
			}

			path := shoalapi.PathPlace.For(args[0])
			resp, err := daemon.Do(cmd.Context(), dockerCLI, http.MethodDelete, path, "", nil)
			if err != nil {
				return err
			}

			fmt.Fprintln(dockerCLI.Out(), args[0])
			return resp.Body.Close()
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask for confirmation")
	return cmd
}
