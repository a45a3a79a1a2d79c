package stack

import (
	"encoding/json"
	"io"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
)

// bundleFlag implements the hidden flag --bundle, which reads a [compose.Bundle] as JSON from standard input. The
// console deploys with it; see ADR 21.
type bundleFlag struct {
	stdin  io.Reader
	bundle *compose.Bundle
}

func (*bundleFlag) String() string     { return "false" }
func (*bundleFlag) Type() string       { return "bool" }
func (f *bundleFlag) Set(string) error { return json.NewDecoder(f.stdin).Decode(&f.bundle) }

func addBundleFlag(cmd *cobra.Command, stdin io.Reader) {
	f := cmd.Flags().VarPF(&bundleFlag{stdin: stdin}, "bundle", "", "Read all files as JSON from standard input")
	f.NoOptDefVal = "true"
	f.Hidden = true
}

// bundleOf returns the bundle that cmd has read, or nil.
func bundleOf(cmd *cobra.Command) *compose.Bundle {
	return cmd.Flags().Lookup("bundle").Value.(*bundleFlag).bundle
}
