package manual

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
)

func TestRenderPage(t *testing.T) {
	c := &cobra.Command{
		Use:   "ls [OPTIONS]",
		Short: "List things",
		Long:  "It reads\n.env and\n'quotes'.\n\n    shoal ls \\\n      --all",
	}
	c.Flags().StringP("host", "H", "here", "An <ip> or a `name`")
	c.Flags().Bool("all", false, "Everything")
	c.Flags().Bool("secret", false, "")
	c.Flags().Lookup("secret").Hidden = true
	(&cobra.Command{Use: "shoal", Version: "1.2.3"}).AddCommand(c)

	want := `.TH SHOAL-LS 1 "" "Shoal 1.2.3" "Shoal Manual"
.nh
.ad l
.SH NAME
shoal\-ls \- List things
.SH SYNOPSIS
shoal ls [OPTIONS]
.SH DESCRIPTION
.PP
It reads
\&.env and
\(aqquotes\(aq.
.PP
.nf
    shoal ls \e
      \-\-all
.fi
.SH OPTIONS
.TP
\fB\-\-all\fR
Everything
.TP
\fB\-H, \-\-host\fR name
An <ip> or a name (default here)
.SH GUIDE
.PP
shoal docs things
.SH SEE ALSO
.PP
shoal(1)
`
	if diff := cmp.Diff(want, renderPage(c, "things")); diff != "" {
		t.Error(diff)
	}
}
