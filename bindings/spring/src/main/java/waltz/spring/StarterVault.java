package waltz.spring;

import waltz.client.Vault;
import waltz.client.VaultKeyStore;

/** The {@link Vault} bean. It uses whichever client runs, so it can be injected before the start. */
final class StarterVault extends Vault {
    private final WaltzTemplate template;

    StarterVault(WaltzTemplate template, VaultKeyStore keys) {
        super(template::client, keys);
        this.template = template;
    }

    /** An erasure waits until it is applied, so the rules for the calls of the template hold for it too. */
    @Override
    public void erase(String person) {
        template.prepareToWait("Vault.erase");
        super.erase(person);
        template.detachStaleEntities();
    }
}
