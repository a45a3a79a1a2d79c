package main

import (
	"go/ast"
	"go/version"
)

// canRaceInBubbles reports whether a synctest bubble is safe under the race detector of a Go version. Before Go 1.27,
// a bubble's timers share one race context, and the program crashes if two threads fire them at once.
func canRaceInBubbles(goVersion string) bool {
	return version.Compare(goVersion, "go1.27") >= 0
}

// bubbleStart is the function that starts a bubble.
const bubbleStart = "synctest.Test"

// usedBy maps each name to the functions of a package that use it. Methods count by their names alone, which at worst
// costs a test its race detector.
type usedBy map[string][]string

func (u usedBy) add(file *ast.File) {
	for _, d := range file.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok {
			continue
		}

		for node := range ast.Preorder(fn) {
			switch node := node.(type) {
			case *ast.Ident:
				u[node.Name] = append(u[node.Name], fn.Name.Name)
			case *ast.SelectorExpr:
				if from, ok := node.X.(*ast.Ident); ok && from.Name+"."+node.Sel.Name == bubbleStart {
					u[bubbleStart] = append(u[bubbleStart], fn.Name.Name)
				}
			}
		}
	}
}

// findBubbles returns those of tests that start a bubble, themselves or through the package's other functions.
func (u usedBy) findBubbles(tests []string) []string {
	startsBubble := map[string]bool{}
	for queue := []string{bubbleStart}; len(queue) > 0; queue = queue[1:] {
		for _, user := range u[queue[0]] {
			if !startsBubble[user] {
				startsBubble[user] = true
				queue = append(queue, user)
			}
		}
	}

	return filter(tests, func(name string) bool { return startsBubble[name] })
}
