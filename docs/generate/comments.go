package main

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
)

// messagePackages lists the packages whose doc comments describe the API's types. Docker documents its own types.
var messagePackages = []string{
	"internal/cluster", "internal/cluster/shoalapi", "internal/lib/logquery", "internal/lib/usage",
	"internal/monitor/doctor",
}

// readComments returns the doc comments of types and fields, as package openapi takes them.
func readComments() (map[string]string, error) {
	comments := map[string]string{}
	for _, pkg := range messagePackages {
		names, err := filepath.Glob(filepath.Join("..", pkg, "*.go"))
		if err != nil {
			return nil, err
		}

		for _, name := range names {
			if strings.HasSuffix(name, "_test.go") {
				continue
			}

			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			if err != nil {
				return nil, err
			}
			addComments(comments, "shoal.dev/shoal/"+pkg, file)
		}
	}
	return comments, nil
}

func addComments(comments map[string]string, importPath string, file *ast.File) {
	var declaration *ast.GenDecl
	var typeName string
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl, *ast.ValueSpec:
			return false
		case *ast.GenDecl:
			declaration = node
		case *ast.TypeSpec:
			typeName = importPath + "." + node.Name.Name
			comments[typeName] = formatComment(cmp.Or(node.Doc, declaration.Doc))
		case *ast.Field:
			for _, name := range node.Names {
				comments[typeName+"."+name.Name] = formatComment(cmp.Or(node.Doc, node.Comment))
			}
			return false
		}
		return true
	})
}

// docLink matches a link to a Go name, such as [cluster.Audit], and captures the name without its package.
var docLink = regexp.MustCompile(`\B\[(?:[a-z]+\.)?([A-Z][\w.]*)\]\B`)

func formatComment(comment *ast.CommentGroup) string {
	text := strings.Join(strings.Fields(comment.Text()), " ")
	if text == "" {
		return ""
	}
	return strings.TrimSuffix(docLink.ReplaceAllString(text, "$1"), ".") + "."
}
