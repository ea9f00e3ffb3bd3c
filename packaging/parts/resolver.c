/* Restricts host name lookups to /etc/hosts and DNS, which are built into glibc.
 *
 * Otherwise a static program loads the modules that /etc/nsswitch.conf names, and common ones such as systemd's crash it. */
#include <nss.h>

__attribute__((constructor)) static void use_built_in_resolvers(void) {
    __nss_configure_lookup("hosts", "files dns");
}
