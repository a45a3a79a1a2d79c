package manual

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/pkg/browser"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/manual/book"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/docs"
)

const requestTimeout = time.Minute

const contentsFooter = `Read a page:      shoal docs PAGE
Search:           shoal docs WORD...
Open a browser:   shoal docs --web
`

type docsOptions struct {
	search  bool
	web     bool
	noOpen  bool
	port    uint16
	openAPI bool
}

func newDocsCommand(tree Tree) *cobra.Command {
	var opts docsOptions
	cmd := &cobra.Command{
		Use:   "docs [OPTIONS] [PAGE[#SECTION] | WORD...]",
		Short: "Read or search the manual",
		Long: `Read or search the manual. The manual is built into this program, so it matches
your version and works without a server or an internet connection.

Without arguments, the command lists the pages. With the name of a page, it
prints that page. With other words, it lists the five sections that match best,
and exits with 1 if no section matches.`,
		Example: `  shoal docs
  shoal docs backups | less
  shoal docs audit log
  shoal docs --web
  shoal docs --openapi > openapi.json`,
		DisableFlagsInUseLine: true,
		ValidArgsFunction:     completePages,
		RunE: func(cmd *cobra.Command, args []string) error {
			return runDocs(cmd, tree, strings.TrimSpace(strings.Join(args, " ")), opts)
		},
	}

	flags := cmd.Flags()
	flags.BoolVar(&opts.search, "search", false, "Search even if the word is the name of a page")
	flags.BoolVar(&opts.web, "web", false, "Serve the manual on 127.0.0.1 and open a browser")
	flags.Uint16Var(&opts.port, "port", 0, "Port for --web (default: any free port)")
	flags.BoolVar(&opts.noOpen, "no-open", false, "With --web, print the address but open no browser")
	flags.BoolVar(&opts.openAPI, "openapi", false, "Print the OpenAPI description of the HTTP API, as JSON")
	return cmd
}

func completePages(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	pages, err := book.Load(docs.Pages)
	if err != nil || len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return pages.Names(), cobra.ShellCompDirectiveNoFileComp
}

func runDocs(cmd *cobra.Command, tree Tree, query string, opts docsOptions) error {
	if opts.openAPI {
		return printOpenAPI(cmd.OutOrStdout(), query, opts)
	}

	if hasWebOptions := opts.noOpen || opts.port != 0; hasWebOptions && !opts.web {
		return errors.New("--port and --no-open require --web")
	}
	if opts.search && query == "" {
		return errors.New("--search requires a word, as in 'shoal docs --search volumes'")
	}

	pages, err := book.Load(docs.Pages)
	if err != nil {
		return err
	}
	opts.search = opts.search || !pages.Has(query)
	if opts.web {
		return showInBrowser(cmd, tree, pages, query, opts)
	}

	answer, err := formatAnswer(pages, query, opts)
	if err != nil {
		return err
	}
	_, err = io.WriteString(cmd.OutOrStdout(), answer)
	return err
}

func printOpenAPI(out io.Writer, query string, opts docsOptions) error {
	if query != "" || opts != (docsOptions{openAPI: true}) {
		return errors.New("--openapi cannot be combined with a page, a search or other options")
	}

	_, err := io.WriteString(out, docs.OpenAPI)
	return err
}

func formatAnswer(pages *book.Book, query string, opts docsOptions) (string, error) {
	if query == "" {
		return pages.FormatContents() + contentsFooter, nil
	}
	if !opts.search {
		return pages.FormatPage(query)
	}

	results := searchManual(pages.BuildIndex(), query)
	if len(results) == 0 {
		return "", fmt.Errorf("nothing in the manual matches %q:\ntry other words, or list the pages with 'shoal docs'",
			query)
	}
	return book.FormatResults(results), nil
}

// searchManual returns the sections that match a query. It drops the folder from a name such as "reference/states",
// so that the name of a page that has become a section finds that section.
func searchManual(index *book.Index, query string) []book.Result {
	return index.Search(strings.TrimPrefix(query, "reference/"))
}

// findStartAddress returns the address of the query's answer below the site's root.
func findStartAddress(pages *book.Book, query string, opts docsOptions) (string, error) {
	switch {
	case query == "":
		return "", nil
	case opts.search:
		return book.SearchAddress(query), nil
	}
	return pages.AddressOf(query)
}

// showInBrowser serves the site until the command is interrupted. The manual is public, so there is no sign-in.
func showInBrowser(cmd *cobra.Command, tree Tree, pages *book.Book, query string, opts docsOptions) error {
	start, err := findStartAddress(pages, query, opts)
	if err != nil {
		return err
	}
	site, err := tree.buildSite(pages)
	if err != nil {
		return err
	}

	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", opts.port))
	if err != nil {
		return fmt.Errorf("%w: choose another --port", err)
	}
	link := "http://" + listener.Addr().String() + "/" + start
	fmt.Fprintln(cmd.ErrOrStderr(), "The manual is at this address until you press Ctrl-C:")
	fmt.Fprintln(cmd.OutOrStdout(), link)

	if !opts.noOpen && prompt.HasBrowser() {
		browser.Stdout, browser.Stderr = io.Discard, io.Discard
		go func() { _ = browser.OpenURL(link) }() // it may last as long as the browser; the link is printed too
	}

	server := &http.Server{Handler: site, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout}
	stop := context.AfterFunc(cmd.Context(), func() { _ = server.Close() })
	defer stop()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
