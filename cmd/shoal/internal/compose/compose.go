// Package compose adapts Compose files for `stack deploy` (see [Adapt]) and adds `compose validate`, which reports
// errors and ignored keys with their line numbers.
//
// It relies on docker/cli's schema, loader and key lists to decide what is valid. It never contacts a daemon.
package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/schema"
	"github.com/docker/cli/cli/compose/types"
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"
)

// maxFileSize is the size limit of a Compose file, in bytes.
const maxFileSize = 4 << 20

// AddCommands adds `compose` and `compose validate` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	parent := &cobra.Command{
		Use:                   "compose",
		Short:                 "Check Compose files",
		Args:                  cli.NoArgs,
		RunE:                  command.ShowHelp(dockerCLI.Err()),
		DisableFlagsInUseLine: true,
	}

	var profiles []string
	check := &cobra.Command{
		Use:   "validate [OPTIONS] FILE [FILE...]",
		Short: "Check Compose files for errors and ignored keys",
		Long: `Check Compose files as 'stack deploy' reads them, and report errors and ignored
keys with their line numbers.

The exit code is 1 if a deploy of the files would be refused. Ignored keys are
only warnings.`,
		Args:                  cli.RequiresMinArgs(1),
		DisableFlagsInUseLine: true,
		RunE: func(_ *cobra.Command, args []string) error {
			found, err := validate(args, dockerCLI.In(), profiles, Environment())
			if err != nil {
				return err
			}

			refused := 0
			for _, f := range found {
				fmt.Fprintln(dockerCLI.Out(), f)
				if f.fatal {
					refused++
				}
			}

			if refused > 0 {
				return cli.StatusError{
					StatusCode: 1,
					Status:     fmt.Sprintf("%d of %d findings are errors", refused, len(found)),
				}
			}

			return nil
		},
	}

	check.Flags().StringArrayVar(&profiles, "profile", nil, `Also check the services of this profile ("*" for all)`)
	parent.AddCommand(check)
	root.AddCommand(parent)
}

// finding is an error or warning about a Compose file.
type finding struct {
	file  string
	line  int // 0 if it applies to the whole file
	text  string
	fatal bool
}

func (f finding) String() string {
	where, severity := f.file, "warning"
	if f.line > 0 {
		where += ":" + strconv.Itoa(f.line)
	}
	if f.fatal {
		severity = "error"
	}
	return where + ": " + severity + ": " + f.text
}

// sourceFile is a parsed Compose file.
type sourceFile struct {
	name string
	root *yaml.Node     // syntax tree, for line numbers
	dict map[string]any // decoded content, for the loader
}

// validate checks the named files, merged in order. It returns an error only if a file cannot be read.
func validate(names []string, stdin io.Reader, profiles []string, env map[string]string) ([]finding, error) {
	var out []finding
	var files []sourceFile
	for _, name := range names {
		text, err := ReadFile(name, stdin)
		if err != nil {
			return nil, err
		}

		s, err := parseFile(name, text)
		if err != nil {
			out = append(out, finding{name, errorLine(err), strings.TrimPrefix(err.Error(), "yaml: "), true})
			continue
		}

		files = append(files, s)
	}

	for _, s := range files {
		out = append(out, s.checkKeys()...)
	}

	if len(files) == len(names) {
		out = append(out, checkByLoading(files, profiles, env)...)
	}

	slices.SortStableFunc(out, func(a, b finding) int {
		byFile := cmp.Compare(slices.Index(names, a.file), slices.Index(names, b.file))
		return cmp.Or(byFile, cmp.Compare(a.line, b.line))
	})
	return out, nil
}

// ReadFile reads a Compose file; "-" is standard input.
func ReadFile(name string, stdin io.Reader) ([]byte, error) {
	r := stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()

		r = f
	}

	text, err := io.ReadAll(io.LimitReader(r, maxFileSize+1))
	if err == nil && len(text) > maxFileSize {
		err = fmt.Errorf("%s has more than %d bytes", name, maxFileSize)
	}

	return text, err
}

func parseFile(name string, text []byte) (sourceFile, error) {
	s := sourceFile{name: name, root: &yaml.Node{}}
	var err error
	s.dict, err = ParseYAML(text)
	if err != nil {
		return s, err
	}
	return s, yaml.Unmarshal(text, s.root)
}

var yamlLine = regexp.MustCompile(`line (\d+)`)

// errorLine returns the line number in a YAML parser error, or 0.
func errorLine(err error) int {
	if m := yamlLine.FindStringSubmatch(err.Error()); m != nil {
		n, _ := strconv.Atoi(m[1])
		return n
	}
	return 0
}

// adaptedKeys lists service keys that [Adapt] handles.
var adaptedKeys = []string{"build", "depends_on", "devices", "privileged", "profiles", "restart", "shm_size"}

// checkKeys reports the service keys that a deploy rejects or ignores.
func (s sourceFile) checkKeys() (out []finding) {
	for name, service := range mappingPairs(child(s.root, "services")) {
		for key := range mappingPairs(service) {
			path := "services." + name.Value + "." + key.Value
			_, limit := v2Limits[key.Value]
			switch {
			case limit: // converted to deploy.resources
			case key.Value == "tmpfs":
				out = append(out, s.checkTmpfs(path, service, key)...)
			case types.ForbiddenProperties[key.Value] != "":
				msg := path + " is refused: " + types.ForbiddenProperties[key.Value]
				out = append(out, finding{s.name, key.Line, msg, true})
			case slices.Contains(adaptedKeys, key.Value): // left to checkByLoading
			case slices.Contains(types.UnsupportedProperties, key.Value), slices.Contains(composeOnlyKeys, key.Value):
				out = append(out, finding{s.name, key.Line, path + " is ignored: a service has no such setting", false})
			case types.DeprecatedProperties[key.Value] != "":
				msg := path + " is ignored: " + types.DeprecatedProperties[key.Value]
				out = append(out, finding{s.name, key.Line, msg, false})
			}
		}
	}

	return out
}

// checkTmpfs reports the tmpfs options that a deploy ignores.
func (s sourceFile) checkTmpfs(path string, service, key *yaml.Node) (out []finding) {
	v := child(service, key.Value)
	entries := []*yaml.Node{v}
	if v.Kind == yaml.SequenceNode {
		entries = v.Content
	}

	for _, e := range entries {
		if _, _, unsupported := parseTmpfs(e.Value); len(unsupported) > 0 {
			msg := fmt.Sprintf("%s: %s is ignored: a service's tmpfs supports only the size option",
				path, strings.Join(unsupported, ","))
			out = append(out, finding{s.name, e.Line, msg, false})
		}
	}

	return out
}

// checkByLoading adapts and loads the files as a deploy does, and reports the errors.
func checkByLoading(files []sourceFile, profiles []string, env map[string]string) []finding {
	d := types.ConfigDetails{Environment: env, WorkingDir: "."}
	if dir, err := filepath.Abs(filepath.Dir(files[0].name)); err == nil && files[0].name != "-" {
		d.WorkingDir = dir
	}

	for _, s := range files {
		d.ConfigFiles = append(d.ConfigFiles, types.ConfigFile{Filename: s.name, Config: s.dict})
	}

	d.Version = schema.Version(files[0].dict)
	var out []finding
	dicts := make([]map[string]any, len(files))
	for i, s := range files {
		dicts[i] = s.dict
	}

	opts := Options{
		Profiles:     profiles,
		Env:          env,
		Dir:          d.WorkingDir,
		WriteContent: func(string) (string, error) { return os.DevNull, nil },
	}
	for _, p := range runAdapter(dicts, opts).problems {
		out = append(out, errorAt(files, p.path, p.text))
	}

	cfg, err := loader.Load(d)
	if forbidden := (*loader.ForbiddenPropertiesError)(nil); errors.As(err, &forbidden) {
		return out // already reported by checkKeys
	}
	if err != nil {
		return append(out, locateLoaderError(files, err.Error()))
	}

	for _, svc := range cfg.Services {
		path := []string{"services", svc.Name}
		if svc.Image == "" && !hasBuild(files, svc.Name) {
			msg := fmt.Sprintf("invalid image reference for service %s: no image specified", svc.Name)
			out = append(out, errorAt(files, path, msg))
		} else if _, err := reference.ParseAnyReference(svc.Image); svc.Image != "" && err != nil {
			msg := fmt.Sprintf("invalid image reference for service %s: %s", svc.Name, err)
			out = append(out, errorAt(files, append(path, "image"), msg))
		}

		for name := range svc.Networks {
			if _, ok := cfg.Networks[name]; !ok && name != "default" {
				out = append(out, errorAt(files, append(path, "networks"), fmt.Sprintf("undefined network %q", name)))
			}
		}

		for _, ref := range svc.Secrets {
			if _, ok := cfg.Secrets[ref.Source]; !ok {
				msg := fmt.Sprintf("undefined secret %q", ref.Source)
				out = append(out, errorAt(files, append(path, "secrets"), msg))
			}
		}

		for _, ref := range svc.Configs {
			if _, ok := cfg.Configs[ref.Source]; !ok {
				msg := fmt.Sprintf("undefined config %q", ref.Source)
				out = append(out, errorAt(files, append(path, "configs"), msg))
			}
		}

		for _, v := range svc.Volumes {
			if _, ok := cfg.Volumes[v.Source]; !ok && v.Type == "volume" && v.Source != "" {
				out = append(out, errorAt(files, append(path, "volumes"), fmt.Sprintf("undefined volume %q", v.Source)))
			}
		}
	}

	return out
}

var (
	schemaPath = regexp.MustCompile(`^([a-z]+(?:\.[^ .]+)+)\b`)
	extraKey   = regexp.MustCompile(`additional property '([^']+)'`)
)

// hasBuild reports whether any file gives the service a build key.
func hasBuild(files []sourceFile, name string) bool {
	return slices.ContainsFunc(files, func(s sourceFile) bool {
		return child(child(child(s.root, "services"), name), "build") != nil
	})
}

// locateLoaderError turns a loader error into a finding, using the key path in its text to find the line.
func locateLoaderError(files []sourceFile, text string) finding {
	m := schemaPath.FindStringSubmatch(text)
	if m == nil {
		return finding{files[0].name, 0, text, true}
	}

	path := strings.Split(m[1], ".")
	if extra := extraKey.FindStringSubmatch(text); extra != nil {
		path = append(path, extra[1])
	}

	return errorAt(files, path, text)
}

// errorAt returns a fatal finding at the longest prefix of path that exists in a file. On a tie, the later file wins.
func errorAt(files []sourceFile, path []string, text string) finding {
	best, depth := finding{files[0].name, 0, text, true}, 0
	for _, s := range files {
		node := s.root
		for i, key := range path {
			k, v := findEntry(node, key)
			if v == nil {
				break
			}

			node = v
			if i+1 >= depth {
				best, depth = finding{s.name, k.Line, text, true}, i+1
			}
		}
	}

	return best
}

// Environment returns the process's environment as a map, for interpolation.
func Environment() map[string]string {
	env := map[string]string{}
	for _, v := range os.Environ() {
		k, v, _ := strings.Cut(v, "=")
		env[k] = v
	}
	return env
}
