// Package twin runs projects twice, on Docker and on Shoal, and compares what their programs see. Only what
// judge.Allowed lists may differ, and the manual's tables are made from that list.
//
// Most comparisons are histories, which the packages below this one draw, play and judge. docs/internals/twins.md
// describes them. The tests here replay those in testdata/histories, and the known faults in testdata/known.
//
// The other cases are written for single keys of a Compose file. Each is a text archive in testdata, with a project's
// files. Its services run testdata/image/serve, and testdata/image/probe prints their facts, a line each. The facts
// are compared after each stage: the start, a crash, a change, and down and up. The file "want" of a case has facts
// that Docker must show, so that two failures do not pass for equal.
//
// An update case in testdata/updates takes a project through second deploys, failed ones and rollbacks
// (updates_test.go). Its file "steps" has what both sides must run after each.
package twin
