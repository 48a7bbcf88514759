"""The operating system: permissions and owners of files, text files, cgroups, system calls."""
