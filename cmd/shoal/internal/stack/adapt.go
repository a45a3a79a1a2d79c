package stack

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/cmd/shoal/internal/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

// adaptFiles makes a command pass its Compose files through [compose.Adapt] before loading them, and adds --profile.
// If nothing needs adapting, docker/cli reads the original files.
func adaptFiles(load *cobra.Command, cli *dryrun.Cli) {
	run := load.RunE
	profiles := load.Flags().StringArray("profile", nil, `Also include the services of this profile ("*" for all)`)
	load.RunE = func(cmd *cobra.Command, args []string) error {
		flag := cmd.Flags().Lookup("compose-file")
		names, ok := flag.Value.(pflag.SliceValue)
		if !ok {
			return run(cmd, args)
		}

		given := names.GetSlice()
		texts, stdin, err := readFiles(given, cli.In())
		if err != nil || len(given) == 0 {
			return run(cmd, args) // let docker/cli report the error
		}

		files := make([]map[string]any, len(texts))
		for i, text := range texts {
			files[i], err = compose.ParseYAML(text)
			if err != nil {
				return fmt.Errorf("%s: %w", given[i], err)
			}
		}

		inline := &contentDir{}
		defer inline.remove()

		changed, err := compose.Adapt(files, compose.Options{
			Profiles:     *profiles,
			Env:          compose.Environment(),
			Dir:          filepath.Dir(given[0]),
			WriteContent: inline.write,
		})
		if err != nil {
			return err
		}

		if !changed {
			if stdin != nil {
				defer cli.SetStdin(stdin)()
			}

			return run(cmd, args)
		}

		restore, err := substituteFiles(names, given, files, cli)
		if err != nil {
			return err
		}
		defer restore()

		return run(cmd, args)
	}
}

// contentDir is a temporary directory for inline secrets and configs. It is created on first use and readable only by
// its owner.
type contentDir struct {
	dir   string
	count int
}

func (c *contentDir) write(text string) (path string, err error) {
	if c.dir == "" {
		c.dir, err = os.MkdirTemp("", "shoal-contents")
		if err != nil {
			return "", err
		}
	}

	c.count++
	path = filepath.Join(c.dir, strconv.Itoa(c.count))
	return path, os.WriteFile(path, []byte(text), 0o600)
}

func (c *contentDir) remove() {
	if c.dir != "" {
		os.RemoveAll(c.dir)
	}
}

// readFiles reads Compose files. If one of them is "-", its content is also returned as stdin.
func readFiles(names []string, in io.Reader) (texts [][]byte, stdin []byte, err error) {
	for _, name := range names {
		text, err := compose.ReadFile(name, in)
		if err != nil {
			return nil, nil, err
		}

		if name == "-" {
			stdin = text
		}

		texts = append(texts, text)
	}

	return texts, stdin, nil
}

// substituteFiles makes docker/cli load files instead of the given ones, until restore is called.
//
// Relative paths must still resolve against the first file's directory. So that file is passed on standard input with
// its directory as the working directory. The others are written to a temporary directory.
func substituteFiles(
	names pflag.SliceValue,
	given []string,
	files []map[string]any,
	cli *dryrun.Cli,
) (restore func(), err error) {
	wd, err := os.Getwd()
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "shoal-stack")
	if err != nil {
		return nil, err
	}

	undo := []func(){func() { os.RemoveAll(dir) }}
	restore = func() {
		for _, f := range slices.Backward(undo) {
			f()
		}
	}
	defer func() {
		if err != nil {
			restore()
		}
	}()

	substitutes := []string{"-"}
	for i, f := range files {
		text, err := yaml.Marshal(f)
		if err != nil {
			return nil, err
		}

		if i == 0 {
			undo = append(undo, cli.SetStdin(text))
			continue
		}

		path := filepath.Join(dir, fmt.Sprintf("%d.yaml", i))
		if err := os.WriteFile(path, text, 0o600); err != nil {
			return nil, err
		}

		substitutes = append(substitutes, path)
	}

	if given[0] != "-" {
		if err := os.Chdir(filepath.Dir(given[0])); err != nil {
			return nil, err
		}

		undo = append(undo, func() { _ = os.Chdir(wd) }) // best effort
	}

	if err := names.Replace(substitutes); err != nil {
		return nil, err
	}

	undo = append(undo, func() { _ = names.Replace(given) }) // they were valid before
	return restore, nil
}
