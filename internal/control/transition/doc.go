// Package transition holds the rules that all ways back of a service share. It is pure.
package transition
