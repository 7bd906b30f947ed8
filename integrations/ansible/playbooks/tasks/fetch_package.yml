---
- name: Require a package
  ansible.builtin.assert:
    that: hedgerow_package is defined
    fail_msg: Set hedgerow_package to the path or the URL of the Debian package.
    quiet: true

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ [inventory_dir, hedgerow_package | expanduser] | path_join }}"
    dest: /var/cache/hedgerow.deb
    mode: "0644"
  diff: false
  when: "'://' not in hedgerow_package"

- name: Download the package
  ansible.builtin.get_url:
    url: "{{ hedgerow_package }}"
    checksum: "{{ hedgerow_package_checksum | default(omit) }}"
    dest: /var/cache/hedgerow.deb
    force: true
    mode: "0644"
  when: "'://' in hedgerow_package"
