package compose

// HasProject reports whether [FindProject] would find its files in dir, and not in a folder above.
func HasProject(dir string) bool {
	var opts Options
	here := newAdapter(opts, dir)
	here.readDotEnv()
	list, _ := here.lookup(envFile)
	return list != "" || here.invalidEnv.checkStackChoice() != nil || opts.findExisting(dir, defaultFiles) != nil
}
