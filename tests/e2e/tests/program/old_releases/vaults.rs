//! Tests encrypted values and their key store, which two logs share.

use waltz_client::erasure::VaultError;
use waltz_sql::SqlKeyStore;

use super::application::sqlite;
use super::sample::{OLDEST, client_of, for_each_sample};

#[test]
fn values_decrypt_and_an_erased_person_stays_erased() {
    for_each_sample(OLDEST, async |sample| {
        let node = sample.start(&[]);
        let values = sample.json("vault-values").remove(0);
        let value = |name: &str| values[name].as_str().unwrap();
        let (people, staff) = (client_of(&node, "people").await, client_of(&node, "staff").await);
        // The older store still has the erased person's key, and has to learn of the erasure from the log.
        for file in ["keys.sqlite", "keys-before-erasure.sqlite"] {
            let store = SqlKeyStore::open(sqlite(sample.path(file)).await).await.unwrap();
            let vault = people.vault(store);
            assert_eq!(vault.decrypt(value("ada")).await.unwrap().unwrap(), b"Ada Lovelace");
            assert_eq!(vault.blind("ada@example.com").await.unwrap(), value("blinded"));
            assert_eq!(vault.decrypt(value("bo")).await.unwrap(), None, "with {file}");
            assert!(matches!(vault.encrypt("bo", "again").await, Err(VaultError::Erased(_))));
        }

        let store = SqlKeyStore::open(sqlite(sample.path("keys.sqlite")).await).await.unwrap();
        let (vault, second_vault) = (people.vault(store.clone()), staff.vault(store));
        assert_eq!(second_vault.decrypt(value("cy")).await.unwrap().unwrap(), b"Cy Young");
        vault.erase("ada").await.unwrap();
        assert_eq!(vault.decrypt(value("ada")).await.unwrap(), None);
    });
}
